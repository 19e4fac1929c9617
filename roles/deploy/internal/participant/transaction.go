// This file implements a node's transactions. Every function here runs on the participant actor.
//
//	(none) --prepare--> prepared --apply--> verifying --verify--> verified --commit--> committed --finalize--> (settled)
//
//	any state           rollback, or PostgreSQL shows a final state other than live:  restore the prior generation
//	before committed    the token expires:                                             restore the prior generation
//	committed           the token expires:                                             unknown; wait for PostgreSQL
//	any state           PostgreSQL was recovered and lacks the deployment:             restore the prior generation
//	committed, unknown  PostgreSQL shows live:                                         finalize

package participant

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
)

const (
	maxPrepared = 4
	maxSettled  = 64 // the number of finished transactions kept to answer repeated and late calls
)

type transaction struct {
	binding          Binding
	generation       fsm.Generation    // the cluster's recovery generation at the time of Prepare
	token            [sha256.Size]byte // the token's hash
	state            model.TransactionState
	candidate, prior *Generation
	began            time.Time
}

func (t *transaction) applied() bool { return t.state != model.Prepared }

func (t *transaction) committed() bool {
	return t.state == model.TransactionCommitted || t.state == model.Unknown
}

func (t *transaction) release() {
	t.candidate.Release()
	t.prior.Release()
}

type settlement struct {
	deployment string
	outcome    model.NodeOutcome
}

func (n *Node) step(ctx context.Context, m Method, r Request) (reply Reply, err error) {
	id := r.Binding.Deployment
	n.mu.Lock()
	t := n.open[id]
	outcome, settled := n.outcomeOf(id)
	n.mu.Unlock()
	switch {
	case settled && m == Rollback, settled && m == Finalize && outcome == model.Committed:
		return Reply{Outcome: outcome}, nil
	case settled:
		return reply, ErrRefused.Because("deployment %s has ended on this node: %s", id, outcome)
	case m == Prepare:
		reply.Token, err = n.prepare(r.Binding)
		return reply, err
	case t == nil && m == Rollback:
		// The Rollback has arrived before any Prepare. Record the outcome, so that a Prepare that arrives late is refused.
		n.update(func() { n.recordOutcome(id, model.Untouched) })
		return Reply{Outcome: model.Untouched}, nil
	case t == nil:
		return reply, ErrRefused.Because("deployment %s is not prepared on this node", id)
	}
	if err := t.check(m, r); err != nil {
		return reply, err
	}
	switch {
	case m == Rollback:
		return Reply{Outcome: n.rollback(ctx, t)}, nil
	case m == Finalize && t.committed():
		n.finalize(t)
	case n.expired(t):
		return reply, ErrRefused.Because("the token of deployment %s has expired", id)
	case m == Apply && t.state == model.Prepared:
		err = n.apply(ctx, t)
	case m == Verify && (t.state == model.Verifying || t.state == model.Verified):
		err = n.verify(ctx, t)
	case m == Commit && t.state == model.Verified:
		n.setState(t, model.TransactionCommitted)
	// The call is a repeat, so there is nothing to do.
	case m == Apply && t.state == model.Verifying, m == Commit && t.state == model.TransactionCommitted:
	default:
		err = ErrRefused.Because("%s is not allowed while deployment %s is %s", m, id, t.state)
	}
	return reply, err
}

// check verifies that a call has the same token and deployment parameters as the Prepare call.
func (t *transaction) check(m Method, r Request) error {
	if len(r.Token) == 0 && (m == Rollback || m == Finalize) {
		return nil
	}
	hash := sha256.Sum256(r.Token)
	if subtle.ConstantTimeCompare(hash[:], t.token[:]) != 1 || !reflect.DeepEqual(r.Binding, t.binding) {
		return ErrRefused.Because("the token was not issued for this deployment, target, bundle, prior revision and member set")
	}
	return nil
}

func (n *Node) expired(t *transaction) bool { return n.cfg.Now().Sub(t.began) >= n.cfg.TokenTTL }

func (n *Node) setState(t *transaction, s model.TransactionState) { n.update(func() { t.state = s }) }

// prepare marks the node as not ready, and keeps the previous modules loaded for a rollback. It
// returns a random token for the deployment. Calling it again replaces that token.
func (n *Node) prepare(b Binding) (token []byte, err error) {
	token = make([]byte, 32)
	_, _ = rand.Read(token) // rand.Read never fails.
	n.update(func() {
		t := n.open[b.Deployment]
		if t == nil {
			t, err = n.begin(b)
		} else if t.applied() || !reflect.DeepEqual(b, t.binding) {
			err = ErrRefused.Because("deployment %s is %s already", b.Deployment, t.state)
		}
		if err == nil {
			t.token = sha256.Sum256(token)
		}
	})
	if err != nil {
		return nil, err
	}
	n.Wake()
	if err := n.writeFence(); err != nil {
		return nil, ErrRefused.Because("the file that records this node's deployment state cannot be written: %v", err)
	}
	return token, nil
}

// begin creates a transaction, provided that the node runs exactly the revision that the deployment replaces. The
// caller must hold mu.
func (n *Node) begin(b Binding) (*transaction, error) {
	self := n.cfg.Views.Self()
	candidate := n.loaded(b.Candidate.Revision)
	switch {
	case n.unverified:
		return nil, ErrRefused.Because("an earlier rollback has not been verified")
	case n.current.Identity.Revision != b.Prior:
		return nil, ErrRefused.Because("this node runs revision %s, not %s", n.current.Identity.Revision.Short(), b.Prior.Short())
	case !slices.ContainsFunc(b.Members, func(m model.Member) bool { return m.Node == self.Node && m.Incarnation == self.Incarnation }):
		return nil, ErrRefused.Because("this process is not in the deployment's expected member set")
	case len(n.open) >= maxPrepared:
		return nil, ErrRefused.Because("%d deployment transactions are prepared already on this node, which is the limit", maxPrepared)
	case n.appliedTransaction() != nil:
		return nil, ErrRefused.Because("another deployment has already been applied on this node")
	case candidate == nil:
		return nil, ErrRefused.Because("revision %s is not staged", b.Candidate.Revision.Short())
	}
	if err := candidate.Identity.Expect(b.Candidate); err != nil {
		return nil, ErrRefused.Because("%v", err)
	}
	t := &transaction{binding: b, generation: n.cfg.Views.View().
		Generation, state: model.Prepared, candidate: candidate.retain(), prior: n.current.retain(), began: n.cfg.Now()}
	n.open[b.Deployment] = t
	return t, nil
}

// appliedTransaction returns the open deployment transaction that this node has applied, or nil. There is at most one. The caller must hold mu.
func (n *Node) appliedTransaction() *transaction {
	for _, t := range n.open {
		if t.applied() {
			return t
		}
	}
	return nil
}

func (n *Node) apply(ctx context.Context, t *transaction) (err error) {
	n.update(func() {
		if n.appliedTransaction() != nil || n.current != t.prior {
			err = ErrRefused.Because("another deployment was applied after this one was prepared")
			return
		}
		t.state = model.Applying
	})
	if err != nil {
		return err
	}
	if err := n.activate(ctx, t.candidate); err != nil {
		return ErrRefused.Because("the new revision of the policy modules cannot be activated: %v", err)
	}
	n.setState(t, model.Verifying)
	return nil
}

func (n *Node) verify(ctx context.Context, t *transaction) error {
	if err := t.candidate.verify(ctx); err != nil {
		return ErrRefused.Because("%v", err)
	}
	n.setState(t, model.Verified)
	return nil
}

// activate makes g the node's current set of modules.
func (n *Node) activate(ctx context.Context, g *Generation) error {
	n.update(func() { replace(&n.current, g) })
	return g.code.Activate(ctx)
}

// switchTo activates a set of modules and verifies it. It is used both for a rollback and for loading the live revision.
func (n *Node) switchTo(ctx context.Context, g *Generation) error {
	if err := n.activate(ctx, g); err != nil {
		return err
	}
	return g.verify(ctx)
}

// restore reactivates the previous modules. If they cannot be verified, the node stays unready until it has loaded the live revision again.
func (n *Node) restore(ctx context.Context, prior *Generation) error {
	n.update(func() { n.unverified = true }) // Mark the node as unverified before switching, so that it stays unready if the module loader panics.
	if err := n.switchTo(ctx, prior); err != nil {
		n.cfg.Logger.Error("the rollback could not be verified; this node stays unready", "revision", prior.Identity.Revision.Short(), "error", err)
		return fmt.Errorf("%s: %w", model.Unverified, err)
	}
	n.update(func() { n.unverified = false })
	return nil
}

func (n *Node) rollback(ctx context.Context, t *transaction) model.NodeOutcome {
	outcome := model.Untouched
	if t.applied() {
		n.setState(t, model.RollingBack)
		outcome = model.Restored
		if n.restore(ctx, t.prior) != nil {
			outcome = model.Unverified
		}
	}
	n.settle(t, outcome, func() {})
	return outcome
}

func (n *Node) finalize(t *transaction) {
	n.settle(t, model.Committed, func() {
		n.live = model.Target{ID: t.binding.Target, Identity: t.candidate.Identity, Modules: t.candidate.Manifest.Names()}
		if n.deploying == t.binding.Deployment {
			n.deploying = ""
		}
		if t.prior != t.candidate {
			replace(&n.predecessor, t.prior)
		}
	})
}

// settle records a deployment's outcome on this node and releases its resources. It calls onSettled in
// the same critical section, so that requests see the outcome and the callback's changes together.
func (n *Node) settle(t *transaction, outcome model.NodeOutcome, onSettled func()) {
	id := t.binding.Deployment
	n.update(func() {
		delete(n.open, id)
		n.recordOutcome(id, outcome)
		n.unstage(t.candidate)
		onSettled()
	})
	t.release()
	n.cfg.Fenced(n.cfg.Now().Sub(t.began))
	n.cfg.Logger.Info("deployment ended on this node", "deployment", id, "outcome", outcome, "candidate", t.binding.Candidate.Revision.Short())
	if err := n.writeFence(); err != nil {
		n.cfg.Logger.Warn("the file that records this node's deployment state could not be updated", "error", err)
	}
	n.Wake()
}

// recordOutcome records the outcome of a finished transaction. The caller must hold mu.
func (n *Node) recordOutcome(deployment string, outcome model.NodeOutcome) {
	n.settled = append(n.settled[max(0, len(n.settled)-maxSettled+1):], settlement{deployment, outcome})
}

// outcomeOf returns the recorded outcome of a deployment. The caller must hold mu.
func (n *Node) outcomeOf(deployment string) (model.NodeOutcome, bool) {
	for _, s := range n.settled {
		if s.deployment == deployment {
			return s.outcome, true
		}
	}
	return "", false
}

var errUndecided = errors.New("a deployment is still in progress on this node")

// resolve finalizes or rolls back this node's part of each deployment that is over. A deployment is over if it has a final
// state in PostgreSQL, was lost in a database recovery, or expired before its commit. `states` holds the deployments' states
// from PostgreSQL. `readIn` is the cluster's generation just before that query. Both are zero if PostgreSQL is unavailable.
func (n *Node) resolve(ctx context.Context, states map[string]model.State, readIn fsm.Generation) {
	for _, t := range n.transactions() {
		state, known := states[t.binding.Deployment]
		// A deployment is written to the database before any node prepares it. If it is missing after a
		// disaster recovery, it has been lost and can never go live.
		lost := !known && readIn > t.generation
		switch {
		case state == model.Live && t.committed():
			n.finalize(t)
		case known && state.Final(), lost, n.expired(t) && !t.committed():
			n.rollback(ctx, t)
		case n.expired(t) && t.state != model.Unknown:
			n.setState(t, model.Unknown)
		}
	}
}

func (n *Node) transactions() []*transaction {
	n.mu.Lock()
	defer n.mu.Unlock()
	all := make([]*transaction, 0, len(n.open))
	for _, t := range n.open {
		all = append(all, t)
	}
	return all
}
