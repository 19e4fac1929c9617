// This file lets the leader carry out committed membership changes, including those that a crashed leader left unfinished.

package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// The repair loop's polling intervals. Notifications wake it sooner.
const (
	repairInterval = 250 * time.Millisecond // the interval while a membership change is unfinished
	repairReload   = 2 * time.Second        // the interval while idle, in case a notification is lost
)

// repairRestartMax is the longest pause before the repair loop starts again after a panic.
const repairRestartMax = 30 * time.Second

// repairLoop runs when the view changes, when a joiner requests the log, and on a timer. The timer is short only while
// this node leads and has unfinished steps. Every step follows from a member's committed role and state:
//
//	committed            library's configuration     step
//	Learner Joining      absent                      dial it, then AddNonvoter
//	Learner Joining      nonvoter, caught up         UpdateMember Active
//	Voter                nonvoter                    AddVoter
func (r *Registrar) repairLoop(ctx context.Context) {
	changed, unsubscribe := r.cfg.Engine.Changes()
	defer unsubscribe()
	again := time.NewTimer(repairReload)
	defer again.Stop()
	for {
		pause := tasks.Aligned(repairReload)
		if _, leads := r.cfg.Engine.Leadership(); leads && r.repair(ctx) {
			pause = repairInterval
		}
		again.Reset(pause)
		select {
		case <-ctx.Done():
			return
		case <-again.C:
		case <-changed:
		case <-r.wakeRepair:
		}
	}
}

// repair resumes interrupted joins and interrupted promotions of learners to voters. It reports whether it found any.
func (r *Registrar) repair(ctx context.Context) (unfinished bool) {
	suffrage := r.cfg.Engine.Suffrage()
	var absent []fsm.Member
	var failures []error
	for _, m := range r.cfg.Engine.View().Members {
		switch {
		case m.Role == fsm.Voter && slices.Contains(suffrage.Nonvoters, m.Node):
			failures = append(failures, r.try(m, "add as a Raft voter", r.cfg.Engine.AddVoter(ctx, m.Node)))
		case m.Role == fsm.Learner && m.State == fsm.Joining && !suffrage.Contains(m.Node):
			absent = append(absent, m)
		case m.Role == fsm.Learner && m.State == fsm.Joining:
			failures = append(failures, r.activate(ctx, m))
		default:
			continue
		}
		unfinished = true
	}
	for _, m := range r.listening(ctx, absent) {
		failures = append(failures, r.try(m, "add as a Raft non-voter", r.cfg.Engine.AddNonvoter(ctx, m.Node)))
	}
	r.reportRepair(ctx, errors.Join(failures...))
	return unfinished
}

func (r *Registrar) reportRepair(ctx context.Context, err error) {
	switch {
	case r.cfg.Repairs == nil || ctx.Err() != nil:
	case err != nil:
		r.cfg.Repairs.Failed(err)
	default:
		r.cfg.Repairs.Succeeded()
	}
}

// activate marks a joining member as Active once it has caught up with the Raft log and is sending health reports.
func (r *Registrar) activate(ctx context.Context, m fsm.Member) error {
	if CaughtUp(r.progress(m)) != nil {
		return nil
	}
	_, err := r.propose(ctx, fsm.UpdateMember{Node: m.Node, ExpectedIncarnation: m.Incarnation, State: fsm.Active})
	return r.try(m, "mark as Active", err)
}

// listening returns the members that answer an RPC. It calls them concurrently, so it takes at most one
// timeout. An answer always comes from the right member, because the transport verifies its certificate.
func (r *Registrar) listening(ctx context.Context, members []fsm.Member) []fsm.Member {
	answered := make([]bool, len(members))
	var calls tasks.Children
	for i, m := range members {
		calls.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, reachTimeout)
			defer cancel()
			var reply hereReply
			err := r.cfg.Control.Call(ctx, m.Node, transport.FamilyControl, methodHere, nil, &reply)
			answered[i] = err == nil
		})
	}
	calls.Wait()
	var out []fsm.Member
	for i, m := range members {
		if answered[i] {
			out = append(out, m)
		}
	}
	return out
}

// try logs the result err of one step of a membership change, and returns err with added context. It
// returns nil for a conflict, which only postpones the step.
func (r *Registrar) try(m fsm.Member, step string, err error) error {
	switch {
	case err == nil:
		r.cfg.Logger.Info("completed a step of a membership change", "step", step, "node", m.Node, "name", m.Name)
	case isConflict(err):
		r.cfg.Logger.Debug("membership step postponed because of a conflict", "step", step, "node", m.Node, "error", err)
	default:
		r.cfg.Logger.Warn("membership step failed", "step", step, "node", m.Node, "name", m.Name, "error", err)
		return fmt.Errorf("member %s: %s: %w", label(m), step, err)
	}
	return nil
}
