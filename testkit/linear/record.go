// This file records the calls to a coordination engine and their outcomes, as the callers see them.

package linear

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/fsm"
)

// Recorder records the calls and responses of any number of coordination engines in one cluster. The zero value is ready.
type Recorder struct {
	mu           sync.Mutex
	ops          []Grant
	asked        map[fsm.RequestID]*asked
	incarnations map[fsm.NodeID]fsm.IncarnationID // the latest process of each node whose calls are being recorded
}

// asked links a recorded request to its operations in the history. A request has one operation for
// each role that it affects. Retries add no operations.
type asked struct {
	first, n int // the range of its operations in ops
	attempts int
}

// Grants returns the operations recorded so far. Those without a response have an unknown outcome.
func (r *Recorder) Grants() []Grant {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.ops)
}

// Watch wraps b so that its role proposals and linearizable reads are recorded in the history. Replacing a node's process is recorded as a
// Vacate of every role, and removing a member as a Remove. A restarted backend registers its new process internally, so the wrapper cannot
// see when, or whether, that happens. For a restarted node, Watch therefore records a Vacate of the old process with an unknown outcome.
func (r *Recorder) Watch(b cluster.Backend) cluster.Backend {
	self := b.Self()
	r.mu.Lock()
	defer r.mu.Unlock()
	before, known := r.incarnations[self.Node]
	if known && before != self.Incarnation {
		call := now()
		for _, op := range vacate(self.Node, before, 0) {
			op.Interval, op.Outcome = Interval{call, Open}, Unknown
			r.ops = append(r.ops, op)
		}
	}
	if r.incarnations == nil {
		r.incarnations = map[fsm.NodeID]fsm.IncarnationID{}
	}
	r.incarnations[self.Node] = self.Incarnation
	return watched{b, r}
}

// vacate returns the history operations that model a process's exit: one Vacate for each built-in role.
func vacate(n fsm.NodeID, inc fsm.IncarnationID, g fsm.Generation) (ops []Grant) {
	for _, role := range fsm.BuiltinRoles() {
		ops = append(ops, Grant{Kind: Vacate, Role: role, Generation: g, Owner: Process(n, inc)})
	}
	return ops
}

type watched struct {
	cluster.Backend
	to *Recorder
}

// Process returns the name by which histories identify a process.
func Process(n fsm.NodeID, inc fsm.IncarnationID) string {
	if n.IsZero() {
		return ""
	}
	return n.String() + "/" + inc.String()
}

func now() int64 { return trace.Mono(time.Now()) }

// Propose implements cluster.Backend.
func (w watched) Propose(ctx context.Context, p fsm.Proposal) (cluster.Commit, error) {
	request := w.to.called(p, w.View().Generation)
	commit, err := w.Backend.Propose(ctx, p)
	w.to.answered(request, commit, err)
	return commit, err
}

// LinearizableView implements cluster.Backend.
func (w watched) LinearizableView(ctx context.Context) (cluster.View, error) {
	call := now()
	v, err := w.Backend.LinearizableView(ctx)
	if err != nil {
		return v, err
	}
	done := Interval{call, now()}
	w.to.mu.Lock()
	defer w.to.mu.Unlock()
	for _, role := range fsm.BuiltinRoles() {
		g := v.Role(role)
		w.to.ops = append(w.to.ops, Grant{
			Interval: done, Kind: Observe, Role: role, Generation: v.Generation, Epoch: g.Epoch, Owner: Process(g.Owner, g.Incarnation),
		})
	}
	return v, nil
}

// called adds a proposal's operations to the recorded history. Their outcome is initially unknown.
func (r *Recorder) called(p fsm.Proposal, g fsm.Generation) *asked {
	r.mu.Lock()
	defer r.mu.Unlock()
	request, again := r.asked[p.Request]
	if !again {
		if r.asked == nil {
			r.asked = map[fsm.RequestID]*asked{}
		}
		ops := operations(p.Command, g)
		request = &asked{first: len(r.ops), n: len(ops)}
		r.asked[p.Request] = request
		call := now()
		for _, op := range ops {
			op.Interval, op.Outcome = Interval{call, Open}, Unknown
			r.ops = append(r.ops, op)
		}
	}
	request.attempts++
	for i := range request.n {
		// If an earlier try of this proposal was refused, reset its outcome to Unknown, because the retry may still commit.
		if op := &r.ops[request.first+i]; op.Outcome == Refused {
			op.Outcome, op.Return = Unknown, Open
		}
	}
	return request
}

// answered records the outcome of one attempt to send a request. A refused retry does not prove that
// the request failed, because an earlier attempt may still be in flight.
func (r *Recorder) answered(request *asked, commit cluster.Commit, err error) {
	at := now()
	r.mu.Lock()
	defer r.mu.Unlock()
	var why *cluster.Error
	refused := errors.As(err, &why) && !why.OutcomeUnknown && request.attempts == 1
	for i := range request.n {
		op := &r.ops[request.first+i]
		switch {
		case op.Outcome == Done:
		case err == nil:
			op.Outcome, op.Return = Done, at
			if op.Kind == Assign || op.Kind == Renew {
				op.Epoch = commit.Epoch
			}
		case refused:
			op.Outcome, op.Return = Refused, at
		}
	}
}

// operations returns the operations on grants that a command performs.
func operations(c fsm.Command, g fsm.Generation) (ops []Grant) {
	switch c := c.(type) {
	case fsm.AssignRole:
		ops = append(ops, Grant{Kind: Assign, Role: c.Role, Generation: g, Expected: c.ExpectedEpoch, Owner: Process(c.Owner, c.Incarnation)})
	case fsm.BumpEpoch:
		if c.Role != 0 {
			ops = append(ops, Grant{Kind: Renew, Role: c.Role, Generation: g, Expected: c.ExpectedEpoch, Owner: Process(c.Node, c.Incarnation)})
		}
	case fsm.ReleaseRole:
		ops = append(ops, Grant{Kind: Release, Role: c.Role, Generation: g, Epoch: c.ExpectedEpoch, Owner: Process(c.Node, c.Incarnation)})
	case fsm.UpdateMember:
		if !c.Incarnation.IsZero() && c.Incarnation != c.ExpectedIncarnation {
			ops = vacate(c.Node, c.ExpectedIncarnation, g)
		}
	case fsm.RemoveMember:
		for _, role := range fsm.BuiltinRoles() {
			ops = append(ops, Grant{Kind: Remove, Role: role, Generation: g, Owner: c.Node.String()})
		}
	}
	return ops
}
