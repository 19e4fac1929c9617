// This file activates the latest feature version, once every member supports it.

package admin

import (
	"context"

	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/fsm"
)

// Activate raises the feature version to the latest. Older Forgeyard versions cannot run in the
// cluster afterwards. If some members are too old, it returns a membership.ErrFeature that names them.
func (o *Operator) Activate(ctx context.Context, req ActivateRequest) (Activation, error) {
	// Wait briefly, because an upgraded member reports ready a moment before the view shows its new Forgeyard version.
	o.awaitView(ctx, func(v fsm.View) bool { return supported(v) == nil })
	// Check here as well as on the leader, because a leader that runs an older Forgeyard version does not support the activation call.
	if err := supported(o.cfg.Backend.View().View); err != nil {
		return Activation{}, err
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

// supported returns an error unless every member supports the latest feature version. Learners count too, because they also apply the log.
func supported(v fsm.View) error {
	if len(v.Unsupporting(fsm.LatestFeature())) == 0 {
		return nil
	}
	return membership.RequireFeature(v, fsm.LatestFeature(), "the activation")
}

func (o *Operator) serveActivate(ctx context.Context, v fsm.View, req ActivateRequest) (Activation, error) {
	a := Activation{Before: v.Feature, After: max(v.Feature, fsm.LatestFeature())}
	for _, m := range v.Members {
		a.Members = append(a.Members, Support{Name: membership.Name(m), Build: m.Build, Supports: fsm.FeatureVersion(m.Protocol.Max)})
	}
	err := supported(v)
	for f := v.Feature; f < a.After && err == nil && !req.DryRun; f++ {
		err = o.propose(ctx, fsm.ActivateFeature{Expected: f, Feature: f + 1})
	}
	return a, err
}
