// The witness module: it shares and saves what PostgreSQL has acknowledged, and serves the recovery of the database.

package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/dbrecovery"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/pointers"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/storesite"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport"
)

// methodWitness asks a node for its store.Witnessed. Every echo also carries the sender's.
const methodWitness = "witness"

const (
	askPeersTimeout = 300 * time.Millisecond
	saveEvery       = 900 * time.Millisecond // at most; below the roles' second, so that an idle daemon needs no timer for it
	// lossPatience is how long on_loss: Continue waits for a server that holds everything.
	lossPatience = 3 * time.Second
)

// witness is the module's part of the daemon's state.
type witness struct {
	*store.Witness
	peers atomic.Pointer[transport.Endpoint] // nil until Raft is open, and in standalone mode
	site  *storesite.Keeper
}

// openWitness comes before the store, whose first connection is checked against it.
func (d *Daemon) openWitness() *store.Witness {
	known, err := dbrecovery.Load(d.cfg.DataDir)
	if err != nil {
		d.log.Warn("the database's witness is unreadable; the other nodes' copies take its place", "error", err)
	}
	d.witness.Witness = store.NewWitness(d.self.Node, known, d.askWitnesses)
	return d.witness.Witness
}

func (d *Daemon) witnessModule(context.Context) (Module, error) {
	var control membership.Control
	if d.endpoint != nil {
		control = d.endpoint
		d.endpoint.Handle(transport.FamilyControl, methodWitness, func(context.Context, transport.Peer, []byte) (any, error) {
			return json.Marshal(d.witness.Known())
		})
		d.witness.peers.Store(d.endpoint)
	}
	recovery := d.recovery("")
	d.findings = append(d.findings, func(context.Context) []health.Finding {
		var refusal *cluster.Error
		if !errors.As(d.store.Refusal(), &refusal) {
			return nil
		}
		return []health.Finding{{Code: refusal.Code, Severity: health.SeverityFailure, Summary: refusal.Message, Fix: refusal.Hint}}
	})
	m := Module{Name: "witness", Routes: append(recovery.Routes(control), d.site().Routes()...), Services: []actors.Service{
		{Name: "witness", Run: d.followGeneration}, {Name: "witness-file", Run: d.saveWitness},
	}}
	if d.cfg.Postgres.OnLoss == config.Continue {
		m.Services = append(m.Services, actors.Service{Name: "on-loss", Run: func(ctx context.Context) error { return d.continueOnLoss(ctx, recovery) }})
	}
	return m, nil
}

// recovery is the recovery of the database. A reason makes it needed whatever the database looks like.
func (d *Daemon) recovery(reason string) dbrecovery.Recovery {
	return dbrecovery.Recovery{Store: d.store, Backend: d.backend, Migrate: d.migrate, Reason: reason, Surveyor: storesite.Surveyor{
		Cluster: d.self.Cluster, URL: d.cfg.CAS.URL, Publishers: d.publishers(), Processes: d.site().Processes,
	}}
}

// publishers are for reading pointers. One that is configured wrongly ends the start in the release module.
func (d *Daemon) publishers() pointers.Publishers {
	all, _ := pointers.Open(d.cfg.Release.Publishers, d.out.Release.Publishers)
	return all
}

// askWitnesses learns what the other members know. One that does not answer in time is left out.
func (d *Daemon) askWitnesses(ctx context.Context) {
	peers := d.witness.peers.Load()
	if peers == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, askPeersTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for _, m := range d.backend.View().Members {
		if m.Node != d.self.Node {
			wg.Go(func() {
				var text []byte
				if peers.Call(ctx, m.Node, transport.FamilyControl, methodWitness, true, &text) == nil {
					d.learnWitness(text)
				}
			})
		}
	}
	wg.Wait()
}

func (d *Daemon) learnWitness(text []byte) {
	var known store.Witnessed
	if json.Unmarshal(text, &known) == nil {
		d.witness.Merge(known)
	}
}

// followGeneration voids the witness when a recovery has committed a new generation.
func (d *Daemon) followGeneration(ctx context.Context) error {
	changed, stop := d.backend.Changes()
	defer stop()
	d.askWitnesses(ctx) // the fleet went on while this node was down
	for {
		d.witness.Merge(store.Witnessed{Generation: d.backend.View().Generation})
		select {
		case <-ctx.Done():
			return nil
		case _, open := <-changed:
			if !open {
				changed = nil
			}
		}
	}
}

// saveWitness has a service of its own, so that a disk that hangs holds up nothing else.
func (d *Daemon) saveWitness(ctx context.Context) error {
	var saved time.Time
	for failing := false; ctx.Err() == nil; {
		select {
		case <-ctx.Done():
		case <-d.witness.Committed():
		}
		if rest := saveEvery - time.Since(saved); rest > 0 {
			select {
			case <-ctx.Done():
			case <-time.After(rest):
			}
		}
		saved = time.Now()
		err := dbrecovery.Save(d.cfg.DataDir, d.witness.Known())
		if err != nil && !failing {
			d.log.Warn("the database's witness could not be saved", "error", err)
		}
		failing = err != nil
	}
	return nil
}

// continueOnLoss recovers, on the leader, a database that lacks commits. Another system still waits for an operator.
func (d *Daemon) continueOnLoss(ctx context.Context, recovery dbrecovery.Recovery) error {
	tick := time.NewTicker(lossPatience)
	defer tick.Stop()
	for before := false; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		_, leads := d.backend.Leadership()
		lost := errors.Is(d.store.Refusal(), store.ErrCommitsLost)
		if !leads || !lost || !before {
			before = lost
			continue
		}
		before = false
		plan, err := recovery.Run(ctx)
		record := cluster.AuditRecord{Actor: "postgres.on_loss", Action: dbrecovery.Action, Target: "postgresql", Outcome: "accepted", Detail: plan.Detail()}
		if err != nil {
			d.log.Error("the database lacks commits and could not be recovered", "error", err)
			continue
		}
		d.log.Warn("the database lacked commits and was recovered, as postgres.on_loss says", "detail", record.Detail)
		if err := d.audit.Record(ctx, record); err != nil {
			d.log.Error("audit record lost", "action", record.Action, "error", err)
		}
	}
}
