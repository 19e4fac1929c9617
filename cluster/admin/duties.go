// This file contains the leader's background tasks. They transfer leadership if this node should not
// lead, finish removing members, and turn off cluster maintenance when it expires.

package admin

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// dutyInterval is the longest pause between two runs of the leader's background tasks. After a failure it is also the shortest pause.
const dutyInterval = time.Second

// Run performs the leader's background tasks whenever this node leads, until ctx is cancelled.
func (o *Operator) Run(ctx context.Context) error {
	changed, stop := o.cfg.Backend.Changes()
	defer stop()
	tick := tasks.NewTicker(dutyInterval)
	defer tick.Stop()
	failure := ""
	for {
		wake := changed
		err := o.duties(ctx)
		if o.cfg.Report != nil {
			o.cfg.Report(ctx, err)
		}
		if err == nil {
			failure = ""
		} else {
			wake = nil // Do not wake up on a view change. The rejected command itself changes the view, so it would be retried without a pause.
			if err.Error() != failure && ctx.Err() == nil {
				o.cfg.Logger.Warn("a background task of the leader failed and will be retried", "error", err)
			}
			failure = err.Error()
		}
		select {
		case <-ctx.Done():
			return nil
		case <-wake:
		case <-tick.C:
		}
	}
}

func (o *Operator) duties(ctx context.Context) error {
	if _, leads := o.cfg.Backend.Leadership(); !leads {
		return nil
	}
	select {
	case o.turn <- struct{}{}:
		defer func() { <-o.turn }()
	default:
		return nil // An operator's command is in progress, so skip this round.
	}
	v := o.cfg.Backend.View().View
	err := o.expireMaintenance(ctx, v)
	if o.cfg.Raft == nil {
		return err
	}
	return errors.Join(err, o.finishRemovals(ctx, v), o.handOverIfUnfit(ctx, v))
}

// handOverIfUnfit transfers leadership away from a drained or unfit node, because Raft may elect any voter.
func (o *Operator) handOverIfUnfit(ctx context.Context, v fsm.View) error {
	self, _ := v.Member(o.self())
	report, _ := o.report(o.self())
	if self.State == fsm.Active && report.Unfit == "" {
		return o.handOverIfImpaired(ctx, v)
	}
	target, err := o.pickTarget(v, o.reachable(ctx, v))
	if err != nil {
		return err
	}
	o.cfg.Logger.Warn("this node should not be the leader, so it is transferring leadership", "state", self.State, "unfit", report.Unfit)
	return o.transferTo(ctx, target)
}

// handOverIfImpaired transfers leadership if this node is sick or cannot write to its disk. It does not if too few voters
// have a working disk to elect a successor. Staying leader is then acceptable, because this node can still run its roles.
func (o *Operator) handOverIfImpaired(ctx context.Context, v fsm.View) error {
	condition := o.cfg.Backend.View().Condition
	why := cmp.Or(condition.DiskFault, condition.SicknessOf(o.self()))
	if why == "" {
		return nil
	}
	up := o.reachable(ctx, v)
	target, noTarget := o.pickTarget(v, up)
	if noTarget != nil || !membership.QuorumOf(v, up).Holds() || !o.runsRoles(target.Node) {
		return nil
	}
	o.cfg.Logger.Warn("this node should not be the leader, so it is transferring leadership", "why", why)
	return o.transferTo(ctx, target)
}

func (o *Operator) finishRemovals(ctx context.Context, v fsm.View) (err error) {
	for _, m := range v.Members {
		if m.State == fsm.Leaving && m.Node != o.self() {
			err = errors.Join(err, o.expel(ctx, m))
		}
	}
	// Drop removed members from Raft's configuration. If a node is removed while it is joining, the join
	// may still add it to the configuration after the removal.
	for _, n := range o.cfg.Raft.Suffrage().Nonvoters {
		if v.Tombstoned(n) {
			err = errors.Join(err, o.cfg.Raft.RemoveServer(ctx, n))
		}
	}
	return err
}
