// This file carries out one promotion from start to finish. It resolves earlier writes with an unknown outcome, stores the files, and switches each
// publisher to the new release.

package coordinator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/exclusive"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// maxBackoff is the longest pause between two attempts of a promotion.
const maxBackoff = 30 * time.Second

// promote works on a promotion until it is published or has failed. The parameter "scope" is the cluster-wide lock, and is nil unless the channel is global.
func (c *Coordinator) promote(ctx, calls context.Context, g cluster.RoleGuard, t task, scope *exclusive.Operation) (err error) {
	if t.State == model.Approved && access.Promotion.BlockedBy(c.cfg.Cluster.View().Maintenance) {
		return nil // Maintenance began while this worker waited for the cluster-wide lock.
	}
	ctx, end := loop.Span(ctx, "release.promote", g, t.ID)
	defer func() { end(err) }()
	if passes, err := c.passesGate(ctx, g, t); err != nil || !passes {
		return err
	}
	p, err := c.claim(ctx, g, t)
	if err != nil || p.state != model.Promoting {
		return err
	}
	if t.AbandonedBy != "" {
		return c.decide(ctx, g, p, "cancelled with --force by "+t.AbandonedBy+p.summary())
	}
	a := attempt{Coordinator: c, ctx: ctx, calls: calls, guard: g, scope: scope, p: p}
	for failures := 0; calls.Err() == nil; failures++ {
		if err := a.run(); err != nil {
			return err
		}
		switch failed := p.failed(); {
		case failed != nil && !slices.ContainsFunc(p.publications, func(x *publication) bool { return x.inDoubt }):
			return c.decide(ctx, g, p, failed.Name+": "+failed.Detail+p.summary())
		case failed == nil && !slices.ContainsFunc(p.publications, unresolved):
			return c.decide(ctx, g, p, "")
		}
		_ = backoff.Sleep(calls, backoff.Delay(failures, firstBackoff, maxBackoff))
	}
	return nil
}

// failed returns the first publication that was refused, or nil.
func (p *promotion) failed() *publication {
	for _, x := range p.publications {
		if x.State == model.Failed {
			return x
		}
	}
	return nil
}

// summary describes which publishers a failed promotion has switched to the new release, or may have.
func (p *promotion) summary() (text string) {
	if moved := p.names(func(x *publication) bool { return x.State == model.Published }); len(moved) > 0 {
		text += "; the pointer has moved at " + strings.Join(moved, ", ")
	}
	if unknown := p.names(func(x *publication) bool { return x.inDoubt }); len(unknown) > 0 {
		text += "; it is unknown whether the pointer has moved at " + strings.Join(unknown, ", ")
	}
	return text
}

// attempt holds the state that the steps of one promotion share.
type attempt struct {
	*Coordinator
	ctx   context.Context // the context for transactions
	calls context.Context // the context for publisher calls
	guard cluster.RoleGuard
	scope *exclusive.Operation
	p     *promotion
}

// step is one stage of a promotion at one publisher. It reports whether that publisher's channel pointer now refers to this promotion.
type step func(*publication, model.Publisher) (moved bool, err error)

// run performs the promotion's steps in order, and finishes each step at all publishers before it starts the next. So no publisher
// switches to the new release until every publisher has all files, and most refusals happen before users can see a change.
func (a attempt) run() error {
	for i, s := range []step{a.resolve, a.storeFiles, a.movePointer} {
		complete := true
		for _, x := range a.p.publications {
			if !unresolved(x) {
				continue
			}
			ok, err := a.take(s, x)
			// If the first step (i == 0) fails at one publisher, still run it at the others. That step resolves
			// earlier writes whose outcome is unknown.
			if err != nil || !ok && i > 0 {
				return err
			}
			complete = complete && ok
		}
		if !complete || a.p.failed() != nil {
			return nil
		}
	}
	return nil
}

// take runs one step of a promotion at one publisher, and records the outcome. If the publisher fails,
// take returns false and a nil error. A non-nil error means that the coordinator itself has failed.
func (a attempt) take(s step, x *publication) (ok bool, err error) {
	if err := a.authorised(); err != nil {
		return false, err
	}
	moved, failure := false, model.Refusef("the coordinator's daemon has no such publisher in release.publishers")
	if publisher := a.cfg.Publishers[x.Name]; publisher != nil {
		moved, failure = s(x, publisher)
	}
	switch {
	case a.calls.Err() != nil:
		return false, a.calls.Err()
	case moved:
		return true, a.record(a.ctx, a.guard, a.p, x, model.Published, "")
	case failure == nil:
		return true, nil
	case errors.Is(failure, model.ErrRefused) && !x.inDoubt:
		return false, a.record(a.ctx, a.guard, a.p, x, model.Failed, failure.Error())
	}
	return false, a.record(a.ctx, a.guard, a.p, x, model.Unknown, failure.Error())
}

// authorised returns an error if this coordinator has lost the right to act. Call it before any side effect outside the database.
func (a attempt) authorised() error {
	if a.scope != nil {
		return a.scope.Check()
	}
	return a.guard.Check()
}

// promoteGlobally runs promote while holding the cluster-wide ReleaseChannelPromotion lock. After an
// error the lock stays held. The next worker for global channels then reuses or releases it.
func (c *Coordinator) promoteGlobally(ctx, calls context.Context, g cluster.RoleGuard, t task) error {
	scope, err := c.takeScope(ctx, g)
	if err != nil {
		return err
	}
	if err := c.promote(ctx, calls, g, t, scope); err != nil || calls.Err() != nil {
		return err
	}
	return scope.Complete(ctx)
}

// freeScope releases the cluster-wide promotion lock if its promotion has finished or was never started.
func (c *Coordinator) freeScope(ctx context.Context, g cluster.RoleGuard) error {
	_ = backoff.Sleep(ctx, poll) // Wait, because this node's view may not show yet that the previous worker has released the lock.
	if state, _ := exclusive.StateOf(c.cfg.Cluster.View().View, fsm.ReleaseChannelPromotion); state == exclusive.Free {
		return nil
	}
	scope, err := c.takeScope(ctx, g)
	if err != nil {
		return err
	}
	return scope.Complete(ctx)
}

func (c *Coordinator) takeScope(ctx context.Context, g cluster.RoleGuard) (scope *exclusive.Operation, err error) {
	scope, held := c.scopes.Current(fsm.ReleaseChannelPromotion)
	if !held {
		r := exclusive.Request{Scope: fsm.ReleaseChannelPromotion, Guard: g}
		if state, left := exclusive.StateOf(c.cfg.Cluster.View().View, r.Scope); state == exclusive.Unknown {
			r.Abandoned = left.Epoch
		}
		if scope, err = c.scopes.Begin(ctx, r); err != nil {
			return nil, fmt.Errorf("acquire the cluster-wide lock for global channels: %w", err)
		}
	}
	// Inspect has nothing to clean up here. If the previous holder abandoned the lock, its promotion is
	// still in the state Promoting and will be resumed first. Resuming it begins by checking the publishers.
	return scope, scope.Inspect(ctx, func(context.Context) error { return nil })
}
