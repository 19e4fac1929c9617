// This file activates a feature version, once every member supports it.

package admin

import (
	"context"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/features"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
)

const methodActivate = "activate"

// Activate raises the feature version to the latest. Older Forgeyard versions cannot run in the
// cluster afterwards. If some members are too old, it returns a membership.ErrFeature that names them.
func (o *Operator) Activate(ctx context.Context, req model.ActivateRequest) (model.Activation, error) {
	// Wait briefly, because an upgraded member reports ready a moment before the view shows its new Forgeyard version.
	o.awaitView(ctx, func(v fsm.View) bool { return supported(v) == nil })
	// Check here as well, because the latest version of the leader may be a lower one.
	if err := supported(o.cfg.Backend.View().View); err != nil {
		return model.Activation{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	a, err := o.activate.Do(ctx, req)
	a.APIVersion, a.Kind, a.DryRun = apiVersion, "Activation", req.DryRun
	if err == nil && !req.DryRun {
		o.awaitView(ctx, func(v fsm.View) bool { return v.Feature >= a.After })
	}
	return a, err
}

// RaiseToFloor activates features.Floor if every member supports it. On a follower it leaves that to the leader, unless
// the leader's binary has a lower floor. The caller repeats the call until the floor is active.
func (o *Operator) RaiseToFloor(ctx context.Context) error {
	v := o.cfg.Backend.View()
	if !v.Initialised() || v.Feature >= features.Floor || len(v.Unsupporting(features.Floor)) > 0 {
		return nil
	}
	if _, leads := o.cfg.Backend.Leadership(); leads {
		return o.raise(ctx, v.Feature, features.Floor)
	}
	leader, _ := v.Member(v.KnownLeader)
	if fsm.FeatureVersion(leader.Protocol.Max) != features.Floor || v.Stale(o.cfg.Now()) {
		return nil
	}
	// The floor is the latest version of this leader. Call it directly, because a retry with another leader could
	// activate a higher version.
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	var done model.Activation
	return o.cfg.Control.Call(ctx, leader.Node, transport.FamilyControl, methodActivate, model.ActivateRequest{}, &done)
}

func (o *Operator) raise(ctx context.Context, from, to fsm.FeatureVersion) error {
	for f := from; f < to; f++ {
		if err := o.propose(ctx, fsm.ActivateFeature{Expected: f, Feature: f + 1}); err != nil {
			return err
		}
	}
	return nil
}

// supported returns an error unless every member supports the latest feature version. Learners count too, because they also apply the log.
func supported(v fsm.View) error {
	if len(v.Unsupporting(fsm.LatestFeature())) == 0 {
		return nil
	}
	return cluster.RequireFeature(v, fsm.LatestFeature(), "the activation")
}

func (o *Operator) serveActivate(ctx context.Context, v fsm.View, req model.ActivateRequest) (model.Activation, error) {
	a := model.Activation{Before: v.Feature, After: max(v.Feature, fsm.LatestFeature())}
	for _, m := range v.Members {
		a.Members = append(a.Members, model.Support{Name: membership.Name(m), Build: m.Build, Supports: fsm.FeatureVersion(m.Protocol.Max)})
	}
	err := supported(v)
	if err == nil && !req.DryRun {
		err = o.raise(ctx, v.Feature, a.After)
	}
	return a, err
}
