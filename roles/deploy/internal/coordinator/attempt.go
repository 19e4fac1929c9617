// This file runs the phases of a deployment that the coordinator has started. It commits the deployment or rolls it back, and recovers it after a change of
// coordinator.

package coordinator

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/participant"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/record"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/roles/store"
)

type attempt struct {
	*Coordinator
	guard      cluster.RoleGuard
	target     model.Target
	deployment model.Deployment
	tokens     map[fsm.NodeID][]byte // each node's token for this deployment; the tokens are kept only in memory
	canary     model.Canary
}

// failure is why a deployment is rolled back.
type failure struct {
	code  model.Code
	cause string
}

func (c *Coordinator) attempt(g cluster.RoleGuard, t model.Target, d model.Deployment) *attempt {
	return &attempt{Coordinator: c, guard: g, target: t, deployment: d, tokens: map[fsm.NodeID][]byte{}, canary: model.CanaryNotRun}
}

func (a *attempt) request(to model.Member) participant.Request {
	d := a.deployment
	return participant.Request{
		Generation: a.guard.Generation(), Epoch: a.guard.Epoch(), Token: a.tokens[to.Node],
		Binding: participant.Binding{Deployment: d.ID, Target: a.target.ID, Candidate: a.target.Identity, Prior: d.Prior, Members: d.Nodes},
	}
}

// run drives a deployment that has been started to completion. After an error the deployment stays unfinished, and the loop's next iteration or the next
// coordinator recovers it.
func (a *attempt) run(ctx context.Context) (err error) {
	ctx, end := loop.Span(ctx, "deploy.transaction", a.guard, a.target.ID)
	defer func() { end(err) }()
	all := a.deployment.Nodes
	for _, p := range []struct {
		phase   model.Phase
		nodes   []model.Member
		methods []participant.Method
		code    model.Code
	}{
		{model.PhasePrepare, all, []participant.Method{participant.Prepare}, model.CodePrepare},
		{model.PhaseCanary, all[:1], []participant.Method{participant.Apply, participant.Verify}, model.CodeCanary},
		{model.PhaseApply, all[1:], []participant.Method{participant.Apply}, model.CodeApply},
		{model.PhaseVerify, all, []participant.Method{participant.Verify}, model.CodeVerify},
		{model.PhaseCommit, all, []participant.Method{participant.Commit}, model.CodeCommit},
	} {
		began := time.Now()
		failed, err := a.enter(ctx, p.phase)
		if err != nil {
			return err
		}
		if failed == nil {
			failed = a.callAll(ctx, p.nodes, p.methods, p.code)
			if p.phase == model.PhaseCanary {
				a.canary = model.CanaryPassed
				if failed != nil {
					a.canary = model.CanaryFailed
				}
			}
		}
		a.cfg.Took(string(p.phase), time.Since(began))
		if failed != nil {
			return a.rollback(ctx, *failed)
		}
	}
	return a.decide(ctx)
}

// enter stores the deployment's next phase, and then checks that the cluster's members have not changed.
func (a *attempt) enter(ctx context.Context, p model.Phase) (*failure, error) {
	if p != model.PhasePrepare { // PhasePrepare need not be stored here, because it was stored when the deployment was started.
		standing, err := a.cfg.DB.Advance(ctx, a.guard, a.deployment.ID, p)
		if err != nil {
			return nil, err
		}
		if failed := interrupted(standing); failed != nil {
			return failed, nil
		}
	}
	a.cfg.Stored(ctx, p)
	return a.recheck(), a.guard.Check()
}

func interrupted(s record.Standing) *failure {
	switch {
	case s.State != model.Deploying:
		return &failure{model.CodeExpired, "the tokens expired"}
	case s.AbortedBy != "":
		return &failure{model.CodeAborted, "aborted by " + s.AbortedBy}
	}
	return nil
}

func (a *attempt) recheck() *failure {
	if err := a.cfg.Fleet.recheck(a.deployment.Nodes); err != nil {
		return &failure{model.CodeMembership, err.Error()}
	}
	return nil
}

// callAll runs one deployment phase. It calls each method in turn on all the given nodes, and all calls share one deadline.
func (a *attempt) callAll(ctx context.Context, nodes []model.Member, methods []participant.Method, code model.Code) *failure {
	fleet := a.cfg.Fleet
	ctx, cancel := context.WithTimeout(ctx, fleet.Timeout)
	defer cancel()
	for _, m := range methods {
		answers := fleet.fanOut(ctx, fleet.Timeout, nodes, m, a.request)
		for i := range answers {
			got := &answers[i]
			switch {
			case got.timedOut:
				code = model.CodeTimeout
			case got.err != nil:
			case m == participant.Prepare:
				a.tokens[got.Node] = got.Token
			case m == participant.Verify:
				got.err = a.checkVerified(*got)
			}
		}
		if cause := failures(answers); cause != "" {
			return &failure{code, cause}
		}
	}
	return nil
}

// checkVerified compares what a node reports after its own verification with what the deployment expects.
func (a *attempt) checkVerified(got answer) error {
	member, _ := a.cfg.Fleet.View().Member(got.Node)
	switch r := got.Report; {
	case r.Revision != a.target.Revision:
		return fmt.Errorf("the node runs revision %s, not the candidate that is being deployed", r.Revision.Short())
	case r.Incarnation != got.Incarnation || member.Build != "" && r.Build != member.Build:
		return fmt.Errorf("process %s (Forgeyard version %q) answered, but the membership lists another process", r.Incarnation, r.Build)
	case r.Transaction != model.Verified:
		return fmt.Errorf("the node has not verified the deployment; its transaction is %q", r.Transaction)
	}
	return nil
}

// decide commits the deployment: in one transaction it marks the new revision as live and writes the receipt.
func (a *attempt) decide(ctx context.Context) error {
	if failed := a.recheck(); failed != nil {
		return a.rollback(ctx, *failed)
	}
	v := record.Verdict{Outcome: model.Live, Canary: a.canary, Nodes: map[fsm.NodeID]model.NodeOutcome{}}
	for _, m := range a.deployment.Nodes {
		v.Nodes[m.Node] = model.Committed
	}
	standing, err := a.cfg.DB.Conclude(ctx, a.guard, a.deployment.ID, v)
	switch {
	case store.Classify(err) == store.NotApplied:
		return a.rollback(ctx, failure{model.CodeDecision, err.Error()})
	case err != nil:
		// Do not roll the deployment back, because the transaction may have committed. This coordinator's guard is already revoked.
		// The next coordinator will block this one's writes by raising the fence, and then read the outcome from the database.
		return err
	case standing.State != model.Live:
		return a.rollback(ctx, *cmp.Or(interrupted(standing), &failure{model.CodeDecision, "PostgreSQL did not accept the decision"}))
	}
	a.ended(a.target, model.Live, "")
	a.cfg.Stored(ctx, model.PhaseFinalize)
	return a.finalize(ctx)
}

// finalize tells the nodes that the deployment is live, so that they serve requests again. A node that
// misses this call catches up when it next reads the live revision from PostgreSQL.
func (a *attempt) finalize(ctx context.Context) error {
	fleet, began := a.cfg.Fleet, time.Now()
	a.cfg.Changed()
	if cause := failures(fleet.fanOut(ctx, fleet.Timeout, a.deployment.Nodes, participant.Finalize, a.request)); cause != "" {
		a.cfg.Logger.Warn("some nodes were not notified of the deployment's outcome; they will load the live revision by themselves",
			"deployment", a.deployment.ID, "cause", cause)
	}
	a.cfg.Took(string(model.PhaseFinalize), time.Since(began))
	_, err := a.cfg.DB.Advance(ctx, a.guard, a.deployment.ID, model.PhaseDone)
	return err
}

// rollback restores the previous revision on every node of the deployment, and writes the receipt. It includes nodes whose calls timed out, because those
// calls may have taken effect.
func (a *attempt) rollback(ctx context.Context, f failure) error {
	fleet, began := a.cfg.Fleet, time.Now()
	if _, err := a.cfg.DB.Advance(ctx, a.guard, a.deployment.ID, model.PhaseRollback); err != nil {
		return err
	}
	a.cfg.Stored(ctx, model.PhaseRollback)
	if err := a.guard.Check(); err != nil {
		return err
	}
	v := verdict(fleet.fanOut(ctx, fleet.Timeout, a.deployment.Nodes, participant.Rollback, a.request))
	v.Code, v.Cause, v.Canary = f.code, f.cause, a.canary
	standing, err := a.cfg.DB.Conclude(ctx, a.guard, a.deployment.ID, v)
	if err != nil {
		return err
	}
	a.cfg.Changed()
	a.cfg.Took(string(model.PhaseRollback), time.Since(began))
	a.ended(a.target, standing.State, f.cause)
	return nil
}

// verdict computes the outcome of a rollback. It is Reverted only if some node had applied the new revision, and every node has verified its rollback.
func verdict(rollbacks []answer) record.Verdict {
	v := record.Verdict{Outcome: model.Failed, RollbackVerified: true, Nodes: map[fsm.NodeID]model.NodeOutcome{}}
	applied := false
	for _, r := range rollbacks {
		outcome := r.Outcome
		switch {
		case r.err != nil:
			outcome = model.Unreachable
		case r.Report.Incarnation != r.Incarnation:
			outcome = model.Restarted
		}
		v.Nodes[r.Node] = outcome
		applied = applied || outcome == model.Restored
		v.RollbackVerified = v.RollbackVerified && (outcome == model.Restored || outcome == model.Untouched)
	}
	if applied && v.RollbackVerified {
		v.Outcome = model.Reverted
	}
	return v
}

// recover finishes a deployment that an earlier coordinator left incomplete. It finalizes the
// deployment if it went live, and otherwise rolls it back. It never resumes the remaining phases.
func (a *attempt) recover(ctx context.Context) error {
	if a.target.State == model.Live {
		return a.finalize(ctx)
	}
	d := a.deployment
	reached := func(p model.Phase) bool {
		return slices.ContainsFunc(d.Steps, func(s model.Step) bool { return s.Phase == p })
	}
	if reached(model.PhaseApply) {
		a.canary = model.CanaryPassed
	} else if reached(model.PhaseCanary) {
		a.canary = model.CanaryUnknown
	}
	return a.rollback(ctx, failure{model.CodeCoordinatorLost, fmt.Sprintf("the coordinator of epoch %d stopped in phase %s", d.Epoch, d.Phase)})
}
