// This file implements the daemon module of the commit witness, which also serves the recovery of the database.

package commitwitness

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recovery/dbrecovery"
	"github.com/forgeyard/forgeyard/roles/module"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport"
)

// lossPatience is how long a daemon waits for a PostgreSQL server that has all acknowledged commits.
// With the setting `on_loss: Continue`, it then accepts their loss.
const lossPatience = 3 * time.Second

// Config holds the module's dependencies other than module.Host.
type Config struct {
	Witness        *Witness
	Recovery       dbrecovery.Recovery
	ContinueOnLoss bool // if the database has lost commits, recover automatically instead of waiting for an operator
}

// Module returns the daemon module that exchanges the record of acknowledged commits with the other nodes, and saves it to disk.
func Module(host module.Host, cfg Config) module.Module {
	w := cfg.Witness
	var control membership.Control
	if host.Endpoint != nil {
		control = host.Endpoint
		host.Endpoint.Handle(transport.FamilyControl, methodWitness, func(context.Context, transport.Peer, []byte) (any, error) {
			return json.Marshal(w.Known())
		})
	}
	w.host.Store(&host)
	m := module.Module{
		Name: "witness", Routes: cfg.Recovery.Routes(control),
		Services: []actors.Service{{Name: "witness", Run: w.followGeneration}, {Name: "witness-file", Run: w.saveLoop}},
		Findings: func(context.Context) []health.Finding {
			var refusal *cluster.Error
			if !errors.As(host.Store.Refusal(), &refusal) {
				return nil
			}
			return []health.Finding{{Code: refusal.Code, Severity: health.SeverityFailure, Summary: refusal.Message, Fix: refusal.Hint}}
		},
	}
	if cfg.ContinueOnLoss {
		m.Services = append(m.Services,
			actors.Service{Name: "on-loss", Run: func(ctx context.Context) error { return continueOnLoss(ctx, host, cfg.Recovery) }})
	}
	return m
}

// continueOnLoss runs the database recovery automatically when PostgreSQL has lost commits. It acts only while this node
// is the leader. If the database is a different PostgreSQL system altogether, an operator must still start the recovery.
func continueOnLoss(ctx context.Context, host module.Host, recovery dbrecovery.Recovery) error {
	tick := time.NewTicker(lossPatience)
	defer tick.Stop()
	for before := false; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		_, leads := host.Coordination.Leadership()
		lost := errors.Is(host.Store.Refusal(), store.ErrCommitsLost)
		if !leads || !lost || !before {
			before = lost
			continue
		}
		before = false
		plan, err := recovery.Run(ctx)
		record := cluster.AuditRecord{Actor: "postgres.on_loss", Action: dbrecovery.Action, Target: "postgresql", Outcome: "accepted", Detail: plan.Detail()}
		actors.ReportEvery(ctx, 2*lossPatience, err)
		if err != nil {
			host.Logger.Error("the database lacks commits and could not be recovered", "error", err)
			continue
		}
		host.Logger.Warn("the database lacked commits and was recovered, as postgres.on_loss specifies", "detail", record.Detail)
		if err := host.Audit.Record(ctx, record); err != nil {
			host.Logger.Error("an audit record could not be written", "action", record.Action, "error", err)
		}
	}
}
