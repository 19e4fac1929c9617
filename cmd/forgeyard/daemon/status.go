// This file collects this node's view of the fleet's status, and lets followers fetch the facts that only the leader
// knows.

package daemon

import (
	"context"
	"encoding/json"
	"strings"

	"github.com/fxamacker/cbor/v2"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/doctor"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recovery/commitwitness"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/scheduler/model"
	"github.com/forgeyard/forgeyard/transport"
)

// These are the RPC methods with which daemons exchange their status. The data is sent as JSON, in the same form as in the API.
const (
	methodFacts = "facts"
	methodEcho  = "echo"
)

// fleetStatus is this node's knowledge of the leader and the members.
type fleetStatus struct {
	ctx      context.Context // cancelled when the daemon stops
	observer *health.Observer
}

// observe starts watching the leader and the members. The caller sets the fields of cfg that describe the roles.
func observe(c *consensus, commits *commitwitness.Witness, cfg health.Config) *fleetStatus {
	_, cfg.Election, _ = c.cfg.Cluster.Timers.Scaled()
	cfg.Coordination, cfg.Now, cfg.Logger = c.backend, c.out.Now, c.log
	cfg.Installed = doctor.SettingsOf(c.cfg).Installed
	if c.nodes != nil {
		calls := statusCalls{nodes: c.nodes, commits: commits}
		cfg.Ask, cfg.Probe = calls.askFacts, calls.echo
	}
	observer := health.New(cfg)
	if c.nodes != nil {
		c.nodes.Handle(transport.FamilyControl, methodFacts, func(context.Context, transport.Peer, []byte) (any, error) {
			return json.Marshal(observer.Facts())
		})
		c.nodes.Handle(transport.FamilyControl, methodEcho, func(_ context.Context, _ transport.Peer, body []byte) (any, error) {
			var witness []byte
			// A probe is answered even if its witness cannot be read.
			if cbor.Unmarshal(body, &witness) == nil {
				commits.Learn(witness)
			}
			return true, nil
		})
	}
	c.life.background("observer", func(ctx context.Context) error {
		observer.Run(ctx)
		return nil
	})
	return &fleetStatus{ctx: c.life.ctx, observer: observer}
}

// Scheduler reports whether any daemon is scheduling jobs now, and if not, why.
func (s *fleetStatus) Scheduler() model.RoleState {
	status := health.Build(s.observer.Observe(s.ctx))
	for _, row := range status.RoleRows {
		if row.Role != fsm.SchedulerLeader {
			continue
		}
		state := model.RoleState{Active: row.Active == health.Yes, Owner: row.OwnerName, Reason: row.Why}
		if status.Maintenance.HoldsJobs() {
			state.Maintenance = status.Maintenance.Describe()
		}
		if status.Headline == health.NoQuorum {
			state.Active, state.Reason = false, strings.Join(status.Reasons, "; ")
		}
		return state
	}
	return model.RoleState{Reason: "no node has ever been given the role"}
}

// statusCalls sends the RPCs with which health.Observer queries other daemons.
type statusCalls struct {
	nodes   *transport.Endpoint
	commits *commitwitness.Witness
}

func (s *statusCalls) askFacts(ctx context.Context, leader fsm.NodeID) (health.Facts, error) {
	var text []byte
	var f health.Facts
	if err := s.nodes.Call(ctx, leader, transport.FamilyControl, methodFacts, true, &text); err != nil {
		return f, err
	}
	return f, json.Unmarshal(text, &f)
}

// echo sends a latency probe to a member. The request also carries the latest commit that PostgreSQL is known to have acknowledged.
func (s *statusCalls) echo(ctx context.Context, n fsm.NodeID) error {
	witness, err := json.Marshal(s.commits.Known())
	if err != nil {
		return err
	}
	var yes bool
	return s.nodes.Call(ctx, n, transport.FamilyControl, methodEcho, witness, &yes)
}
