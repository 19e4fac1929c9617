// This file transfers leadership, and decides which voters may take over.

package admin

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
)

// TransferLeader hands leadership, and with it the roles, to the named voter, or to the best one. It returns ErrTarget
// if that node cannot lead.
func (o *Operator) TransferLeader(ctx context.Context, req model.MemberRequest) (model.Change, error) {
	led := false // whether the target was already the leader before this command
	transfer := func(ctx context.Context, req model.MemberRequest) (model.Change, error) {
		c, err := o.transfer.Do(ctx, req)
		switch {
		case err != nil:
			return c, err
		case req.DryRun:
			led = c.Already
			return c, nil
		case led:
			return c, ErrTarget.Because("%s is the leader already", c.Name)
		case c.Already:
			return c, nil
		}
		// The Raft library reports only that the old leader stepped down. Repeat the request as a dry run on the new leader, to learn which node won.
		req.DryRun = true
		if c, err = o.transfer.Do(ctx, req); err == nil && !c.Already {
			err = ErrTransfer.Because("%s won the election instead of %s", c.Before.Leader, c.Name)
		}
		return c, err
	}
	return o.run(ctx, "LeaderTransfer", req, false, transfer)
}

func (o *Operator) serveTransfer(ctx context.Context, v fsm.View, req model.MemberRequest) (model.Change, error) {
	up := o.reachable(ctx, v)
	target, err := o.pickTarget(v, up)
	if req.Node != "" {
		if target, err = membership.Resolve(v, req.Node); err == nil && target.Node != o.self() {
			// A target that is much slower than the others would give up leadership again at once.
			sickness := o.cfg.Backend.View().Condition.SicknessOf(target.Node)
			if why := cmp.Or(o.ineligible(target, up), sickness); why != "" {
				err = ErrTarget.Because("%s cannot lead: %s", membership.Name(target), why)
			}
		}
	}
	if err != nil {
		return model.Change{}, err
	}
	q := membership.QuorumOf(v, up)
	c := o.newChange(v, up, target, model.Verdict{Allowed: true, Before: q, After: q})
	if c.Already = target.Node == o.self(); c.Already {
		return c, nil
	}
	c.Verdict.LeaderMoves = true
	for _, g := range v.Roles {
		if !g.Vacant() {
			c.Verdict.RolesMove = append(c.Verdict.RolesMove, g.Role)
		}
	}
	if req.DryRun {
		return c, nil
	}
	if err := checkRequest(req, c); err != nil {
		return c, err
	}
	return c, o.transferTo(context.WithoutCancel(ctx), target)
}

// ineligible says why a member may not take over leadership; "" when it may.
func (o *Operator) ineligible(m fsm.Member, up membership.Reachable) string {
	r, _ := o.report(m.Node)
	switch {
	case o.cfg.Raft == nil || !slices.Contains(o.cfg.Raft.Suffrage().Voters, m.Node):
		return "it has no vote"
	case m.State != fsm.Active:
		return "it is " + strings.ToLower(m.State.String())
	case r.DiskFault != "":
		return r.DiskFault
	case !up[m.Node]:
		return "it is unreachable or far behind"
	}
	return r.Unfit
}

func (o *Operator) runsRoles(node fsm.NodeID) bool {
	r, fresh := o.report(node)
	return fresh && r.PGWritable && len(r.RunnableRoles) > 0
}

// targetRank ranks a voter as a candidate for leadership. It prefers voters that can run roles, and among those the ones that are not sick (much slower than
// the others).
func (o *Operator) targetRank(node fsm.NodeID) int {
	switch {
	case !o.runsRoles(node):
		return 0
	case node == o.cfg.Backend.View().Condition.Sick:
		return 1
	}
	return 2
}

// pickTarget chooses the next leader: the voter with the highest targetRank, and among those the one with the longest Raft log.
func (o *Operator) pickTarget(v fsm.View, up membership.Reachable) (fsm.Member, error) {
	match := map[fsm.NodeID]uint64{}
	for _, p := range o.cfg.Backend.Peers() {
		match[p.Node] = p.MatchIndex
	}
	var best fsm.Member
	bestRank := -1
	var reasons []string
	for _, m := range v.Members {
		if m.Node == o.self() || m.Role != fsm.Voter {
			continue
		}
		if why := o.ineligible(m, up); why != "" {
			reasons = append(reasons, membership.Name(m)+": "+why)
			continue
		}
		if rank := o.targetRank(m.Node); rank > bestRank || rank == bestRank && match[m.Node] > match[best.Node] {
			best, bestRank = m, rank
		}
	}
	switch {
	case !best.Node.IsZero():
		return best, nil
	case reasons == nil:
		return best, ErrTarget.Because("there is no other voter to transfer leadership to")
	}
	return best, ErrTarget.Because("no other voter can become the leader (%s)", strings.Join(reasons, "; "))
}

func (o *Operator) transferTo(ctx context.Context, target fsm.Member) error {
	o.cfg.Logger.Info("transferring leadership", "to", membership.Name(target))
	err := o.cfg.Raft.TransferTo(ctx, target.Node)
	if err == nil || cluster.KindOf(err) == cluster.NotLeader {
		return err
	}
	return ErrTransfer.Wrap(err, "leadership was not transferred to %s", membership.Name(target))
}
