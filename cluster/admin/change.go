// This file contains the request and the answer of drain, undrain, remove and transfer-leader, and the wait for roles to move.

package admin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
)

// placement returns the leader and the owners of the roles. It runs on the leader, which has the owners' health
// reports.
func (o *Operator) placement(v fsm.View) model.Placement {
	p, reports := model.Placement{Leader: nameOf(v, o.self()), Roles: []model.Owner{}}, o.cfg.Backend.Reports()
	for _, g := range v.Roles {
		active := slices.ContainsFunc(reports, func(r cluster.NodeReport) bool {
			return r.Node == g.Owner && slices.Contains(r.Roles, cluster.RoleStatus{Role: g.Role, Epoch: g.Epoch, State: cluster.GuardActive})
		})
		p.Roles = append(p.Roles, model.Owner{Role: g.Role, Node: nameOf(v, g.Owner), Epoch: g.Epoch, Active: active})
	}
	return p
}

func (o *Operator) newChange(v fsm.View, up membership.Reachable, m fsm.Member, verdict model.Verdict) model.Change {
	return model.Change{Node: m.Node, Name: membership.Name(m), Reachable: up[m.Node], Config: v.Config, Verdict: verdict, Before: o.placement(v)}
}

// checkRequest rejects a new membership change if it is unsafe, or if the membership has changed since the dry run.
func checkRequest(r model.MemberRequest, c model.Change) error {
	if c.Verdict.Allowed && r.ExpectedConfig != 0 && r.ExpectedConfig != c.Config {
		return ErrConflict.Because("the fleet changed after this command checked it")
	}
	return c.Verdict.Err()
}

// run performs a membership change, first as a dry run and then for real, and waits for the roles to move. The real request names
// the member by id, so that a retry cannot affect a different member. If "vacates" is true, run waits until the member owns no role.
func (o *Operator) run(
	ctx context.Context, kind string, req model.MemberRequest, vacates bool,
	call func(context.Context, model.MemberRequest) (model.Change, error),
) (model.Change, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	begun, dry := o.cfg.Now(), req
	dry.DryRun = true
	c, err := call(ctx, dry)
	c.APIVersion, c.Kind, c.DryRun = apiVersion, kind, req.DryRun
	if err != nil || req.DryRun {
		return c, err
	}
	req.Node = c.Node.String()
	_, err = call(ctx, req)
	c.TookMS = o.cfg.Now().Sub(begun).Milliseconds()
	if err != nil {
		return c, err
	}
	wait := settleRequest{}
	if vacates {
		wait.Vacate = c.Node
	}
	for _, owner := range c.Before.Roles {
		if owner.Active {
			wait.Roles = append(wait.Roles, owner.Role)
		}
	}
	c.After, err = o.settle.Do(ctx, wait)
	c.TookMS = o.cfg.Now().Sub(begun).Milliseconds()
	if err != nil {
		return c, err
	}
	for _, role := range inactive(c.After, wait.Roles) {
		c.Verdict.Warnings = append(c.Verdict.Warnings, fmt.Sprintf("%s is not active again yet; see forgeyard cluster roles", role))
	}
	return c, nil
}

func inactive(p model.Placement, roles []fsm.Role) []fsm.Role {
	return slices.DeleteFunc(slices.Clone(roles), func(r fsm.Role) bool {
		return slices.ContainsFunc(p.Roles, func(o model.Owner) bool { return o.Role == r && o.Active })
	})
}

// settleRequest says what a membership change waits for: which node must give up its roles, and which roles must become active again.
type settleRequest struct {
	Vacate fsm.NodeID // the node that must neither lead nor run a role; zero for none
	Roles  []fsm.Role // the roles that should become active again
}

const (
	settleTimeout = 5 * time.Second
	settlePoll    = 5 * time.Millisecond
)

// serveSettle waits for all roles to move off a member, and fails only if the member keeps one. A role may stay inactive on its
// new owner, for example while PostgreSQL is down. That is not an error, because it must not block a machine's maintenance.
func (o *Operator) serveSettle(ctx context.Context, req settleRequest) (model.Placement, error) {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	tick := time.NewTicker(settlePoll)
	defer tick.Stop()
	for begun := o.cfg.Now(); ; {
		v := o.cfg.Backend.View().View
		leadership, leads := o.cfg.Backend.Leadership()
		if !leads {
			return model.Placement{}, cluster.ErrNotLeader
		}
		current := v.LeaderEpoch.Term == leadership.Term && !slices.ContainsFunc(v.Roles, func(g fsm.RoleGrant) bool {
			return !g.Vacant() && g.Epoch < v.LeaderEpoch.Epoch
		})
		p, vacated := o.placement(v), req.Vacate.IsZero() || o.vacated(v, req.Vacate, o.cfg.Now().Sub(begun))
		if current && vacated && len(inactive(p, req.Roles)) == 0 {
			return p, nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			if !vacated {
				return p, ErrUnfinished.Because("%s is still the leader or owns a role, and no other node can take over", nameOf(v, req.Vacate))
			}
			return p, nil
		}
	}
}

// vacated reports whether node n has handed over all its work: it is not the leader, owns no role, and has no
// role instance that is still stopping. The last condition comes from the node's health report, which a new
// leader may not have yet. Without a report, `waited` must be long enough for the node's guards to have expired.
func (o *Operator) vacated(v fsm.View, n fsm.NodeID, waited time.Duration) bool {
	owns := slices.ContainsFunc(v.Roles, func(g fsm.RoleGrant) bool { return g.Owner == n })
	r, fresh := o.report(n)
	return n != o.self() && !owns && (fresh && len(r.Roles) == 0 || !fresh && waited > cluster.OwnerSilence+o.cfg.Backend.View().Condition.Grace)
}

// report returns a node's newest health report. The second result is false if the leader has none that is newer than cluster.OwnerSilence.
func (o *Operator) report(n fsm.NodeID) (cluster.HealthReport, bool) {
	for _, r := range o.cfg.Backend.Reports() {
		if r.Node == n {
			return r.HealthReport, o.cfg.Now().Sub(r.Received) < cluster.OwnerSilence
		}
	}
	return cluster.HealthReport{}, false
}
