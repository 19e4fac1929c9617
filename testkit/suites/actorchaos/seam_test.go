// This file wraps the real components to inject faults that a standalone node cannot have.

package actorchaos

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/local"
	"github.com/forgeyard/forgeyard/cluster/placement"
	"github.com/forgeyard/forgeyard/fsm"
)

// backend is the standalone engine with injectable faults.
type backend struct {
	*local.Backend

	mu sync.Mutex
	// confirmed is when the quorum last confirmed this node's view before the simulated partition. It is zero if there is no partition.
	confirmed   time.Time
	generations fsm.Generation
}

// lose simulates losing contact with the quorum.
func (b *backend) lose() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.confirmed = time.Now()
}

func (b *backend) regain() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.confirmed = time.Time{}
}

// regenerate makes all later views report the next generation, as after a disaster recovery.
func (b *backend) regenerate() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.generations++
}

func (b *backend) Confirmed() time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.confirmed.IsZero() {
		return b.confirmed
	}
	return b.Backend.Confirmed()
}

func (b *backend) View() cluster.View {
	v := b.Backend.View()
	v.Confirmed = b.Confirmed()
	b.mu.Lock()
	defer b.mu.Unlock()
	v.Generation += b.generations
	return v
}

// Propose fails while contact with the quorum is lost, as a Raft engine would.
func (b *backend) Propose(ctx context.Context, p fsm.Proposal) (cluster.Commit, error) {
	b.mu.Lock()
	lost := !b.confirmed.IsZero()
	b.mu.Unlock()
	if lost {
		return cluster.Commit{}, cluster.ErrNoQuorum
	}
	return b.Backend.Propose(ctx, p)
}

// trees wraps the actor system's coordination service, so that a test can make one request for a role's guard fail.
type trees struct {
	cluster.Trees

	mu     sync.Mutex
	refuse fsm.Role
}

// refuseNext withholds the guard from the role's next instance, so that the instance stops by itself.
func (t *trees) refuseNext(role fsm.Role) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.refuse = role
}

func (t *trees) AcquireRole(ctx context.Context, role fsm.Role) (cluster.RoleGuard, error) {
	t.mu.Lock()
	refuse := t.refuse == role
	if refuse {
		t.refuse = 0
	}
	t.mu.Unlock()
	if refuse {
		return cluster.RoleGuard{}, cluster.ErrNotOwner
	}
	return t.Trees.AcquireRole(ctx, role)
}

// planner assigns roles to nodes as package placement does. It omits the backoff after failures, which
// is irrelevant to these tests of how roles stop. Calling hold pauses it.
type planner struct{ held atomic.Bool }

func (p *planner) begin() actors.Planner { return p }

func (p *planner) hold(yes bool) { p.held.Store(yes) }

func (p *planner) Plan(view cluster.View, reports []cluster.NodeReport, now time.Time) []fsm.Command {
	if p.held.Load() {
		return nil
	}
	cmds, _ := placement.Plan(placement.Input{
		View: view.View, Self: view.Leader, Reports: reports, Now: now, LeadingSince: now,
	})
	return cmds
}

// Settled always returns false, so that the leader keeps calling the planner. A plan that the test has
// suppressed is then retried even if nothing changes.
func (p *planner) Settled(cluster.View, []cluster.NodeReport) bool { return false }
