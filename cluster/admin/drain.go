// This file implements drain, which takes leadership and roles off a member, and undrain, which makes the member eligible again.

package admin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
)

const (
	methodAwaitRequests = "await-requests"
	// requestWait is how long a drain waits for the member's requests in flight.
	requestWait = 4 * time.Second
)

// Drain moves leadership and roles off a member, and waits for its requests in flight. Slow requests cause a warning. The member keeps
// its vote, and stays drained across restarts until Undrain is called. Drain returns membership.ErrUnsafe if the quorum needs the member.
func (o *Operator) Drain(ctx context.Context, req model.MemberRequest) (model.Change, error) {
	c, err := o.run(ctx, "Drain", req, true, o.drain.Do)
	if err != nil || req.DryRun {
		return c, err
	}
	begun, unfinished := o.cfg.Now(), 0
	if c.Node == o.self() {
		unfinished = o.awaitOwnRequests(ctx)
	} else if c.Reachable {
		ctx, cancel := context.WithTimeout(ctx, requestWait+time.Second)
		defer cancel()
		if o.cfg.Control.Call(ctx, c.Node, transport.FamilyControl, methodAwaitRequests, nil, &unfinished) != nil {
			c.Verdict.Warnings = append(c.Verdict.Warnings, c.Name+" did not report its requests in flight")
		}
	}
	if unfinished > 0 {
		c.Verdict.Warnings = append(c.Verdict.Warnings,
			fmt.Sprintf("requests still in flight on %s: %d; repeat the drain to wait for them", c.Name, unfinished))
	}
	c.TookMS += o.cfg.Now().Sub(begun).Milliseconds()
	return c, nil
}

func (o *Operator) awaitOwnRequests(ctx context.Context) (unfinished int) {
	if o.cfg.AwaitRequests == nil {
		return 0
	}
	ctx, cancel := context.WithTimeout(ctx, requestWait)
	defer cancel()
	return o.cfg.AwaitRequests(ctx)
}

// Undrain makes a drained member active again. Roles do not move back.
func (o *Operator) Undrain(ctx context.Context, req model.MemberRequest) (model.Change, error) {
	return o.run(ctx, "Undrain", req, false, o.undrain.Do)
}

func (o *Operator) serveDrain(ctx context.Context, v fsm.View, req model.MemberRequest) (model.Change, error) {
	m, err := membership.Resolve(v, req.Node)
	if err != nil {
		return model.Change{}, err
	}
	up := o.reachable(ctx, v)
	c := o.newChange(v, up, m, membership.CanDrain(v, up, m.Node))
	c.Already = m.State == fsm.Draining || m.State == fsm.Leaving
	if req.DryRun {
		return c, nil
	}
	if !c.Already {
		if err := checkRequest(req, c); err != nil {
			return c, err
		}
	}
	return c, o.beginDrain(ctx, v, up, m)
}

// beginDrain sets the state of member m to Draining. If m is this node, which is the leader, it also transfers the leadership.
func (o *Operator) beginDrain(ctx context.Context, v fsm.View, up membership.Reachable, m fsm.Member) error {
	var target fsm.Member
	var err error
	if m.Node == o.self() {
		if target, err = o.pickTarget(v, up); err != nil {
			return err
		}
	}
	if m.State == fsm.Active {
		err = o.setState(ctx, m, fsm.Draining)
	}
	if err != nil || m.Node != o.self() {
		return err
	}
	// From here on a caller that hangs up must not leave the transfer half done.
	ctx = context.WithoutCancel(ctx)
	if err = o.transferTo(ctx, target); err != nil && m.State == fsm.Active {
		if undo := o.setState(ctx, m, fsm.Active); undo != nil {
			return undo // This node is no longer the leader, so the caller retries the drain on the new leader.
		}
	}
	return err
}

func (o *Operator) serveUndrain(ctx context.Context, v fsm.View, req model.MemberRequest) (model.Change, error) {
	m, err := membership.Resolve(v, req.Node)
	if err != nil {
		return model.Change{}, err
	}
	if m.State != fsm.Draining && m.State != fsm.Active {
		return model.Change{}, ErrState.Because("%s is %s; only a drained member can be undrained", membership.Name(m), m.State)
	}
	up, after := o.reachable(ctx, v), v
	after.Members = slices.Clone(v.Members)
	after.Members[slices.Index(v.Members, m)].State = fsm.Active
	c := o.newChange(v, up, m, model.Verdict{Allowed: true, Before: membership.QuorumOf(v, up), After: membership.QuorumOf(after, up)})
	if !up[m.Node] {
		c.Verdict.Warnings = append(c.Verdict.Warnings, c.Name+" is unreachable")
	}
	if c.Already = m.State == fsm.Active; c.Already || req.DryRun {
		return c, nil
	}
	if err := checkRequest(req, c); err != nil {
		return c, err
	}
	return c, o.setState(ctx, m, fsm.Active)
}
