// Rotation of the authority: the fleet's checks before each step, committed under the TrustRootRotation scope.

package admin

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/exclusive"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/fsm"
)

// Rotate checks and commits one step. ErrRotation names who is not ready.
func (o *Operator) Rotate(ctx context.Context, req RotateRequest) (Rotated, error) {
	if r := req.Rotation; r.From.IsZero() || r.To.IsZero() || r.From == r.To {
		return Rotated{}, access.ErrBadRequest.Because("rotation: name the old and the new authority")
	}
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	r, err := o.rotate.Do(ctx, req)
	r.APIVersion, r.Kind, r.DryRun = apiVersion, "Rotation", req.DryRun
	return r, err
}

func (o *Operator) serveRotate(ctx context.Context, v fsm.View, req RotateRequest) (Rotated, error) {
	out := Rotated{Rotation: req.Rotation, Retired: req.Retire != 0}
	if err := membership.RequireFeature(v, fsm.Feature2, "rotating the authority"); err != nil {
		return out, err
	}
	if revoked(v, req.Rotation.From) && v.Rotation != req.Rotation { // finished before
		return out, nil
	}
	if err := readyToRotate(o.Certificates(ctx), req); err != nil || req.DryRun {
		return out, err
	}
	op, held := o.scopes.Current(fsm.TrustRootRotation)
	if !held {
		// A step is one command, so an abandoned scope leaves nothing half done to inspect.
		_, abandoned := exclusive.StateOf(v, fsm.TrustRootRotation)
		var err error
		if op, err = o.scopes.Begin(ctx, exclusive.Request{Scope: fsm.TrustRootRotation, Abandoned: abandoned.Epoch}); err != nil {
			return out, err
		}
	}
	err := op.Inspect(ctx, func(context.Context) error { return nil })
	var guard cluster.MaintenanceGuard
	if err == nil {
		guard, err = cluster.AwaitMaintenanceGuard(ctx, o.cfg.Backend, o.cfg.Now, cluster.RotateTrust, fsm.NodeID{})
	}
	if err == nil {
		err = o.propose(ctx, fsm.RotateAuthority{Epoch: guard.Epoch(), Rotation: req.Rotation, Retire: req.Retire, Now: o.now()})
	}
	// Release the scope even if the caller has left: nobody else can while this process lives.
	release, cancel := context.WithTimeout(context.WithoutCancel(ctx), cluster.DefaultRequestTimeout)
	defer cancel()
	return out, errors.Join(err, op.Complete(release))
}

func readyToRotate(fleet Certificates, req RotateRequest) error {
	var blockers []string
	for _, n := range fleet.Nodes {
		switch {
		case n.Error != "":
			blockers = append(blockers, n.Name+" does not answer")
		case !slices.Contains(n.Trusts, req.Rotation.To):
			blockers = append(blockers, n.Name+" does not trust the new authority")
		case req.Retire != 0 && n.Issuer != req.Rotation.To:
			blockers = append(blockers, n.Name+" has a certificate of the old authority")
		}
		for _, a := range n.Agents {
			if req.Retire != 0 && !req.Force && a.Issuer != req.Rotation.To {
				blockers = append(blockers, a.Holder()+" "+a.Name+" has a certificate of the old authority")
			}
		}
	}
	if blockers == nil {
		return nil
	}
	slices.Sort(blockers)
	const most = 10
	if blockers = slices.Compact(blockers); len(blockers) > most {
		blockers = append(blockers[:most], "and more")
	}
	e := ErrRotation.Because("the fleet is not ready: %s", strings.Join(blockers, "; "))
	e = e.Hinted("copy the authority directory's ca.crt to every node, agent, host and admin; see the state with: forgeyard pki status")
	if req.Retire != 0 {
		e = e.Hinted("renew these certificates with forgeyard pki renew; see the state with: forgeyard pki status")
	}
	return e
}
