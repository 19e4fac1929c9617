// This file removes a member from the cluster. The member passes through the states Draining and Leaving. It is then removed from Raft's configuration, and
// finally from the member list.

package admin

import (
	"context"
	"errors"
	"strings"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/fsm"
)

// Remove takes a member out of the cluster permanently. req.Confirm must repeat its name or id.
func (o *Operator) Remove(ctx context.Context, req model.MemberRequest) (model.Change, error) {
	c, err := o.run(ctx, "Removal", req, false, o.remove.Do)
	// A node that removes itself is disconnected before the leader's answer arrives, so that error means success.
	if c.Node == o.self() && (membership.RefusedAsRemoved(err) || errors.Is(err, membership.ErrNotMember)) {
		return c, nil
	}
	return c, err
}

func (o *Operator) serveRemove(ctx context.Context, v fsm.View, req model.MemberRequest) (model.Change, error) {
	if id, err := fsm.ParseNodeID(req.Node); err == nil && v.Tombstoned(id) {
		q := membership.QuorumOf(v, o.reachable(ctx, v))
		c := o.newChange(v, nil, fsm.Member{Node: id}, model.Verdict{Allowed: true, Before: q, After: q})
		c.Already = true
		return c, nil
	}
	m, err := membership.Resolve(v, req.Node)
	if err != nil {
		return model.Change{}, err
	}
	up := o.reachable(ctx, v)
	c := o.newChange(v, up, m, membership.CanRemove(v, up, m.Node, req.Force))
	if req.DryRun {
		return c, nil
	}
	if err := c.Verdict.Err(); err != nil {
		return c, err
	}
	if req.Confirm != c.Name && !strings.EqualFold(req.Confirm, m.Node.String()) {
		return c, ErrUnconfirmed.Because("the confirmation %q does not match the member's name, %s", fsm.Clip(req.Confirm, fsm.MaxName), c.Name)
	}
	if m.State == fsm.Leaving {
		return c, o.expel(ctx, m)
	}
	if m.State == fsm.Draining && req.ExpectedConfig+1 == v.Config {
		// Skip the ExpectedConfig check. The only membership change since the request was made by this same
		// removal, which drained the member before the leader changed.
		req.ExpectedConfig = 0
	}
	if err := checkRequest(req, c); err != nil {
		return c, err
	}
	if m.State != fsm.Joining {
		if err := o.beginLeaving(ctx, v, up, m); err != nil {
			return c, err
		}
	}
	return c, o.expel(ctx, m)
}

// beginLeaving drains the member and commits Leaving, which cannot be undone.
func (o *Operator) beginLeaving(ctx context.Context, v fsm.View, up membership.Reachable, m fsm.Member) error {
	if up[m.Node] && o.cfg.Raft.Suffrage().Contains(m.Node) {
		if err := o.cfg.Raft.SettledWithout(m.Node); err != nil {
			return err
		}
	}
	if err := o.beginDrain(ctx, v, up, m); err != nil {
		return err
	}
	if m.Node == o.self() {
		return cluster.ErrNotLeader // the caller repeats the command on the new leader
	}
	if up[m.Node] {
		// Wait for the member's roles to move to other nodes. A role that cannot move is not an error, because removing the member revokes it.
		if _, err := o.serveSettle(ctx, settleRequest{Vacate: m.Node}); err != nil && !errors.Is(err, ErrUnfinished) {
			return err
		}
	}
	return o.setState(ctx, m, fsm.Leaving)
}

// expel performs the last steps of removing a member from the cluster. The member's state must be Leaving or Joining.
func (o *Operator) expel(ctx context.Context, m fsm.Member) error {
	step, cancel := context.WithTimeout(ctx, cluster.DefaultRequestTimeout)
	defer cancel()
	if m.State != fsm.Joining { // A member that is still joining has never voted.
		// Do not rely on m.State, which may date from before the member was drained. AwaitMaintenanceGuard checks the current state.
		_, err := cluster.AwaitMaintenanceGuard(step, o.cfg.Backend, o.cfg.Now, cluster.RemoveVoter, m.Node)
		if o.cfg.Backend.View().Tombstoned(m.Node) {
			return nil
		} else if err != nil {
			return err
		}
	}
	err := o.cfg.Raft.RemoveServer(step, m.Node)
	if errors.Is(err, raftnode.ErrConfigurationMoved) {
		return ErrUnfinished.Because("%s is leaving, but is still in Raft's configuration: %s", membership.Name(m), err).
			Hinted("bring that voter back, or remove it too with --force; the leader then completes both removals")
	}
	if err != nil {
		return err
	}
	v := o.cfg.Backend.View()
	if v.Tombstoned(m.Node) {
		return nil
	}
	if err := o.propose(ctx, fsm.RemoveMember{ExpectedConfig: v.Config, Node: m.Node, Force: m.State == fsm.Joining}); err != nil {
		return err
	}
	o.cfg.Logger.Info("member removed", "node", m.Node, "name", m.Name)
	return nil
}
