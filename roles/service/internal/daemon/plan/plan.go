// Package plan decides what the coordinator stores next about an environment. It is pure: it reads the rows of one
// moment, and uses neither SQL nor a clock.
//
// [Planner.Step] advances the home and the rollouts, and derives each host's order. phases.go has one table of phases
// each for a deployment, a restore and a move. [Planner.CommandChanges] does the same for tasks.
//
// This file defines the planner's input and output, and its predicates on hosts.
package plan

import (
	"reflect"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// reconnectTime is how long a host may be absent before a rollout is refused. The host may only be reconnecting to another daemon.
const reconnectTime = 5 * time.Second

// Term describes the coordinator's current period of holding its role. It is not a Raft term.
type Term struct {
	Generation, Epoch uint64
	Since             time.Time // when this coordinator first read the database, or last saw its clock go back
	Unbroken          time.Time // when it first read the database after the last break, which may hide a restore
	Feature           fsm.FeatureVersion
	Gated             bool // cluster maintenance forbids new rollouts
}

// Planner plans one step of one environment.
type Planner struct {
	*record.Environment
	term     Term
	snapshot record.Snapshot
	hosts    map[string]model.Host
}

// Each returns a Planner for each environment in s.
func Each(s record.Snapshot, term Term) []*Planner {
	hosts := hostsByName(s)
	all := make([]*Planner, len(s.Environments))
	for i, e := range s.Environments {
		all[i] = &Planner{Environment: e, term: term, snapshot: s, hosts: hosts}
	}
	return all
}

func hostsByName(s record.Snapshot) map[string]model.Host {
	hosts := map[string]model.Host{}
	for _, h := range s.Hosts {
		hosts[h.Name] = h
	}
	return hosts
}

// Step is the result of one planning step for an environment. The coordinator must store it in one transaction.
type Step struct {
	// After is the state that the environment will have once this Step is stored, except that the hosts' orders are not updated.
	After       *record.Environment
	Rollouts    []record.Rollout // the rows that change, in order
	Receipt     *model.Receipt
	HomeChanged bool
	Binding     *Binding
	Variables   *record.VariableUpdate // set only together with the receipt of a live rollout
	// Narrowed is set if the watch period has just stopped waiting for some hosts. It is the live rollout with its Progress updated.
	Narrowed *record.Rollout
	Orders   []Order  // the changed orders for hosts; each is stored with a new stamp
	Done     []string // the hosts whose order is no longer needed
	// Backups lists the pre-migration backups that must be requested now for the running rollout.
	Backups []model.MigrationBackup
}

// Empty reports whether there is nothing to store.
func (s Step) Empty() bool {
	return len(s.Rollouts)+len(s.Orders)+len(s.Done)+len(s.Backups) == 0 && !s.HomeChanged && s.Narrowed == nil
}

// MayContinue reports whether another planning step may have work to do right away. Otherwise the hosts' reports will wake the coordinator.
func (s Step) MayContinue() bool {
	awaitsHosts := s.Orders != nil && s.After.Running != nil && s.After.Running.Progress.Phase != model.Revert
	return s.Rollouts != nil && !awaitsHosts
}

// Step plans the next step for the environment's home host and rollouts. It works on a copy of the
// planner's state, because other goroutines read the original.
func (p *Planner) Step() Step {
	next := &rolloutPlanner{Planner: new(*p)}
	next.Environment = new(*p.Environment)
	next.Waiting = slices.Clone(p.Waiting)
	if p.Running != nil {
		next.Running = new(*p.Running)
	}
	narrowed := next.leaveOutOfWatch()
	if narrowed != nil {
		next.Live = narrowed
	}
	homes := homePlanner{next.Planner}
	homes.update()
	if !(admission{next}).begin() {
		next.advance()
	}
	homes.chooseFirst() // Choose the first home now, so that it is stored in the same transaction as the first rollout.
	step := Step{After: next.Environment, Rollouts: next.changed, Receipt: next.receipt, HomeChanged: !reflect.DeepEqual(next.Home, p.Home)}
	step.Narrowed, step.Variables, step.Backups = narrowed, next.variables, next.backups
	step.Binding = next.binding
	step.Orders, step.Done = orderPlanner{next.Planner}.orders()
	return step
}

// WantsToFollow reports whether it is time to request a rollout of the release that the environment's channel points to.
func (p *Planner) WantsToFollow() bool {
	due, _ := p.Course(p.now())
	return due && !p.term.Gated && p.Undo == nil && p.Closure == nil
}

func (p *Planner) now() time.Time { return p.snapshot.Now }

// notInFuture returns t, unless t is in the future because the clock has been set back. In that case
// it returns the time of the clock's correction, so that timeouts count from there.
func (p *Planner) notInFuture(t time.Time) time.Time {
	if t.After(p.now()) {
		return p.term.Since
	}
	return t
}

// age returns how long ago a stored time was.
func (p *Planner) age(t time.Time) time.Duration { return p.now().Sub(p.notInFuture(t)) }

// report returns a host's last report, and whether that report is current. A current report is about
// rollout r and was made under this coordinator's epoch.
func (p *Planner) report(r *record.Rollout, host string) (wire.Report, bool) {
	report := p.Reports[host]
	return report, report.Rollout == r.ID && report.Stamp.Generation == p.term.Generation && report.Stamp.Epoch == p.term.Epoch
}

// lost reports whether a host is unknown, or has been disconnected for longer than record.TokenTTL. Time before
// this coordinator took over does not count. After that timeout, a host reverts an uncommitted rollout by itself.
func (p *Planner) lost(host string) bool {
	h, known := p.hosts[host]
	return !known || !h.Present && h.LastSeen != nil && p.now().Sub(later(*h.LastSeen, p.term.Since)) > record.TokenTTL
}

// removed reports whether an operator has removed a host, thereby declaring that nothing runs there. A
// host that is added again under the same name counts as removed until it connects.
func (p *Planner) removed(host string) bool {
	h := p.hosts[host]
	return !h.Present && h.LastSeen == nil
}

// answered reports whether a host's report was made after the host received this coordinator's last order.
func (p *Planner) answered(host string) bool {
	order := p.Orders[host]
	return order.Epoch == p.term.Epoch && order.Generation == p.term.Generation && p.Reports[host].Stamp.Compare(order.Stamp) >= 0
}

// connected reports whether a host is present, or has left so recently that it may only be reconnecting to another daemon.
func (p *Planner) connected(host string) bool {
	h := p.hosts[host]
	return h.Present || h.LastSeen != nil && p.now().Sub(*h.LastSeen) < reconnectTime
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
