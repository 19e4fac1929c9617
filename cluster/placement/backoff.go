// This file contains the state that the planner carries from one plan to the next.

package placement

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// The limits of the back-off of one role on one node.
const (
	BackoffMin   = time.Second
	BackoffMax   = 60 * time.Second
	BackoffReset = 60 * time.Second // failures are forgotten this long after the back-off expires
)

// Backoff is the state that the planner keeps during one leadership. A node that has given up or lost a role must
// wait before it gets that role again, and the wait doubles with every failure. Otherwise a bad database row that
// crashes every owner would make the role bounce between nodes. The zero value is empty. A Backoff is immutable.
type Backoff struct {
	leadership fsm.Epoch // the leader's epoch; the Backoff is reset when it changes
	failures   map[place]failure
	released   map[fsm.Role]fsm.Epoch // released holds, for each role, the last epoch in which its owner gave it up and was charged with a failure.
	activity   map[fsm.Role]activity
	noPostgres map[fsm.NodeID]time.Time // the time since which each node has reported that it cannot write to PostgreSQL
	draining   time.Time                // the time at which this node, the leader, was first seen in the state Draining; zero if it is not draining
}

type place struct {
	role fsm.Role
	node fsm.NodeID
}

type failure struct {
	count int
	until time.Time
}

// activity records when a role was last seen active on its owner. For a role that has never been active, it records when the assignment was
// first seen. Renewing the grant does not reset the time. An owner that keeps renewing but never activates the role therefore still loses it.
type activity struct {
	owner fsm.IncarnationID
	last  time.Time
}

// Delay is an active back-off: the node does not get the role before Until.
type Delay struct {
	Role     fsm.Role
	Node     fsm.NodeID
	Failures int
	Until    time.Time
}

// Delays returns the back-offs that are active at now, by role and node.
func (b Backoff) Delays(now time.Time) []Delay {
	var out []Delay
	for p, f := range b.failures {
		if now.Before(f.until) {
			out = append(out, Delay{Role: p.role, Node: p.node, Failures: f.count, Until: f.until})
		}
	}
	slices.SortFunc(out, func(x, y Delay) int {
		return cmp.Or(cmp.Compare(x.Role, y.Role), x.Node.Compare(y.Node))
	})
	return out
}

func (b Backoff) blocks(role fsm.Role, n fsm.NodeID, now time.Time) bool {
	return now.Before(b.failures[place{role, n}].until)
}

// inactive returns the time since the role was last seen active on its current owner. If the role was
// never active there, it counts from when the assignment was first seen.
func (b Backoff) inactive(role fsm.Role, now time.Time) time.Duration {
	return now.Sub(b.activity[role].last)
}

// withoutPostgres returns for how long the node has been reporting that it cannot write to PostgreSQL, or 0 if it does not report that.
func (b Backoff) withoutPostgres(n fsm.NodeID, now time.Time) time.Duration {
	since, ok := b.noPostgres[n]
	if !ok {
		return 0
	}
	return now.Sub(since)
}

// observe returns the state updated with the planner's input.
func (b Backoff) observe(p *planner) Backoff {
	// Roles that were released before this node became leader do not count as failures.
	first := b.leadership != p.View.LeaderEpoch.Epoch
	if first {
		b = Backoff{leadership: p.View.LeaderEpoch.Epoch}
	}
	next := Backoff{
		leadership: b.leadership,
		failures:   make(map[place]failure),
		released:   make(map[fsm.Role]fsm.Epoch),
		activity:   make(map[fsm.Role]activity),
		noPostgres: make(map[fsm.NodeID]time.Time),
	}
	if self, _ := p.View.Member(p.Self); self.State == fsm.Draining {
		next.draining = cmp.Or(b.draining, p.Now)
	}
	maps.Copy(next.failures, b.failures)
	maps.DeleteFunc(next.failures, func(_ place, f failure) bool { return p.Now.Sub(f.until) >= BackoffReset })
	for _, x := range p.View.Releases {
		next.released[x.Role] = x.Epoch
		if !first && x.Epoch > b.released[x.Role] && x.Code != CodeMaintenance && x.Code != fsm.CodeGenerationRaised {
			next.fail(place{x.Role, x.Node}, p.Now)
		}
	}
	for _, g := range p.View.Roles {
		next.activity[g.Role] = b.activity[g.Role].observe(g, p)
	}
	for n, r := range p.reports {
		if r.PGWritable {
			continue
		}
		since, ok := b.noPostgres[n]
		if !ok {
			since = p.Now
		}
		next.noPostgres[n] = since
	}
	return next
}

func (b Backoff) fail(at place, now time.Time) {
	f := b.failures[at]
	f.count++
	delay := BackoffMax
	if f.count <= 6 { // 1, 2, 4, 8, 16, 32 s
		delay = BackoffMin << (f.count - 1)
	}
	f.until = now.Add(delay)
	b.failures[at] = f
}

func (a activity) observe(g fsm.RoleGrant, p *planner) activity {
	if a.owner != g.Incarnation || a.last.IsZero() {
		return activity{owner: g.Incarnation, last: p.Now}
	}
	r, ok := p.reports[g.Owner]
	if !ok || r.Incarnation != g.Incarnation {
		return a
	}
	for _, s := range r.Roles {
		if s.Role == g.Role && s.Epoch == g.Epoch && s.State == cluster.GuardActive {
			a.last = p.Now
		}
	}
	return a
}
