// This file lets an operator turn a learner into a voter once it has caught up with the log.

package membership

import (
	"context"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
)

const methodPromote = "promote"

// Promote makes a learner a voter, forwarding the request to the leader if necessary. It does nothing to a node
// that is already a voter. If the learner does not qualify yet, it returns ErrNotReady with the unmet requirements.
func (r *Registrar) Promote(ctx context.Context, req model.PromoteRequest, actor string) (model.Promoted, error) {
	p, err := r.promotion.Do(ctx, req)
	r.audit(ctx, actor, "cluster.promote", req.Node, p.Name, err)
	p.APIVersion, p.Kind = apiVersion, "Promotion"
	return p, err
}

// promote commits the member's new role, then changes the Raft configuration. If the leader crashes in between, the
// next leader's repair loop finishes the job. Both steps are retried on a concurrent configuration change, such as
// another node joining.
func (r *Registrar) promote(ctx context.Context, req model.PromoteRequest) (p model.Promoted, err error) {
	if err = untilSettled(ctx, func() error {
		p, err = r.intend(ctx, req)
		return err
	}); err != nil {
		return model.Promoted{}, err
	}
	if err := untilSettled(ctx, func() error { return r.cfg.Engine.AddVoter(ctx, p.Node) }); err != nil {
		return model.Promoted{}, err
	}
	r.cfg.Logger.Info("member promoted", "node", p.Node, "name", p.Name, "already", p.Already)
	p.Config, p.Voters = r.cfg.Engine.View().Config, len(r.cfg.Engine.Suffrage().Voters)
	return p, nil
}

// intend is the first step of making a learner a voter. It checks that the learner qualifies, and marks
// it as a voter in the member list, unless that is already done. It does not change Raft's configuration.
func (r *Registrar) intend(ctx context.Context, req model.PromoteRequest) (model.Promoted, error) {
	v := r.cfg.Engine.View()
	m, err := Resolve(v.View, req.Node)
	if err != nil {
		return model.Promoted{}, err
	}
	p := model.Promoted{Node: m.Node, Name: m.Name, Already: m.Role == fsm.Voter}
	if p.Already {
		return p, nil
	}
	if err := CanPromote(r.progress(m), r.cfg.Protocol); err != nil {
		return model.Promoted{}, err
	}
	// Check that Raft's configuration can change now before recording the member as a voter. A promotion that cannot finish is then refused instead of left
	// pending.
	if err := r.cfg.Engine.Settled(); err != nil {
		return model.Promoted{}, err
	}
	if err := CanPromoteLearner(v.View, Probe(ctx, r.cfg.Control, v.View, r.cfg.Engine.Self().Node), m.Node).Err(); err != nil {
		return model.Promoted{}, err
	}
	_, err = r.propose(ctx, fsm.PromoteVoter{ExpectedConfig: v.Config, Node: m.Node})
	return p, err
}

// settlePause is the delay before a retry after a concurrent configuration change.
const settlePause = 20 * time.Millisecond

// untilSettled retries f while it fails because of a concurrent configuration change, up to the request timeout.
func untilSettled(ctx context.Context, f func() error) error {
	ctx, cancel := context.WithTimeout(ctx, cluster.DefaultRequestTimeout)
	defer cancel()
	for {
		err := f()
		if err == nil || !isConflict(err) {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(settlePause):
		}
	}
}
