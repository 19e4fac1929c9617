// Promotion: a caught-up learner becomes a voter by an operator's explicit act.

package membership

import (
	"context"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

const methodPromote = "promote"

// Promote makes a learner a voter, through the leader where this node does not
// lead. A node that is one already is left alone. ErrNotReady states the numbers.
func (r *Registrar) Promote(ctx context.Context, req PromoteRequest, actor string) (Promoted, error) {
	p, err := r.promotion.Do(ctx, req)
	r.audit(ctx, actor, "cluster.promote", req.Node, p.Name, err)
	p.APIVersion, p.Kind = apiVersion, "Promotion"
	return p, err
}

// promote commits the intent, then gives the vote. A crash between the two is
// finished by the next leader's repair. Both steps are repeated while the
// configuration moves under them: another node may be joining at the same time.
func (r *Registrar) promote(ctx context.Context, req PromoteRequest) (p Promoted, err error) {
	if err = untilSettled(ctx, func() error {
		p, err = r.intend(ctx, req)
		return err
	}); err != nil {
		return Promoted{}, err
	}
	if err := untilSettled(ctx, func() error { return r.cfg.Engine.AddVoter(ctx, p.Node) }); err != nil {
		return Promoted{}, err
	}
	r.cfg.Logger.Info("member promoted", "node", p.Node, "name", p.Name, "already", p.Already)
	p.Config, p.Voters = r.cfg.Engine.View().Config, len(r.cfg.Engine.Suffrage().Voters)
	return p, nil
}

// intend commits that the member is a voter, if it may become one and is none yet.
func (r *Registrar) intend(ctx context.Context, req PromoteRequest) (Promoted, error) {
	v := r.cfg.Engine.View()
	m, err := Resolve(v.View, req.Node)
	if err != nil {
		return Promoted{}, err
	}
	p := Promoted{Node: m.Node, Name: m.Name, Already: m.Role == fsm.Voter}
	if p.Already {
		return p, nil
	}
	if err := CanPromote(r.progress(m), r.cfg.Protocol); err != nil {
		return Promoted{}, err
	}
	// Before the intent is committed: a vote that cannot be given now is refused, not left pending.
	if err := r.cfg.Engine.Settled(); err != nil {
		return Promoted{}, err
	}
	if err := CanPromoteLearner(v.View, Probe(ctx, r.cfg.Control, v.View, r.cfg.Engine.Self().Node), m.Node).Err(); err != nil {
		return Promoted{}, err
	}
	_, err = r.propose(ctx, fsm.PromoteVoter{ExpectedConfig: v.Config, Node: m.Node})
	return p, err
}

// settlePause is how long a configuration that moved gets before it is read again.
const settlePause = 20 * time.Millisecond

// untilSettled repeats f while a configuration that moved between reading and
// proposing is all that stops it, for as long as a request may take.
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
