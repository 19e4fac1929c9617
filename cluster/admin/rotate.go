// This file checks the fleet before each step of a rotation of the certificate authority. It
// commits each step while holding the cluster-wide TrustRootRotation lock.

package admin

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/exclusive"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
)

// Rotate validates and commits one step of rotating the certificate authority. If some certificate
// holders are not ready, it returns an ErrRotation that names them.
func (o *Operator) Rotate(ctx context.Context, req model.RotateRequest) (model.Rotated, error) {
	if r := req.Rotation; r.From.IsZero() || r.To.IsZero() || r.From == r.To {
		return model.Rotated{}, access.ErrBadRequest.Because("rotation: specify both the old and the new certificate authority")
	}
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	r, err := o.rotate.Do(ctx, req)
	r.APIVersion, r.Kind, r.DryRun = apiVersion, "Rotation", req.DryRun
	return r, err
}

func (o *Operator) serveRotate(ctx context.Context, v fsm.View, req model.RotateRequest) (model.Rotated, error) {
	out := model.Rotated{Rotation: req.Rotation, Retired: req.Retire != 0}
	if revoked(v, req.Rotation.From) && v.Rotation != req.Rotation { // The rotation has already finished.
		return out, nil
	}
	if err := readyToRotate(o.Certificates(ctx), req); err != nil {
		return out, err
	}
	expiredBefore, err := pruneRevokedBefore(v.Revoked, req, o.now())
	if err != nil || req.DryRun {
		return out, err
	}
	op, held := o.scopes.Current(fsm.TrustRootRotation)
	if !held {
		// It is safe to take over an abandoned lock. Each rotation step is a single Raft command, so the
		// previous holder cannot have left one half done.
		_, abandoned := exclusive.StateOf(v, fsm.TrustRootRotation)
		if op, err = o.scopes.Begin(ctx, exclusive.Request{Scope: fsm.TrustRootRotation, Abandoned: abandoned.Epoch}); err != nil {
			return out, err
		}
	}
	err = op.Inspect(ctx, func(context.Context) error { return nil })
	var guard cluster.MaintenanceGuard
	if err == nil {
		guard, err = cluster.AwaitMaintenanceGuard(ctx, o.cfg.Backend, o.cfg.Now, cluster.RotateTrust, fsm.NodeID{})
	}
	if err == nil {
		err = o.propose(ctx, fsm.RotateAuthority{Epoch: guard.Epoch(), Rotation: req.Rotation, Retire: req.Retire, Now: expiredBefore})
	}
	// Release the cluster-wide lock even if the caller has disconnected, because no other process can release it while this one is alive.
	release, cancel := context.WithTimeout(context.WithoutCancel(ctx), cluster.DefaultRequestTimeout)
	defer cancel()
	return out, errors.Join(err, op.Complete(release))
}

// pruneRevokedBefore returns the cutoff for pruning the revocation list: entries that expire earlier are dropped.
// The cutoff is normally now. But retiring a CA needs a free entry, so if the list is full, the cutoff moves past
// the old CA's expiry. That drops the revocations of the old CA's certificates, which are no longer needed. It may
// also drop some of the new CA's, because entries do not name their issuer. This case therefore requires req.Force.
func pruneRevokedBefore(list []fsm.Revocation, req model.RotateRequest, now fsm.UnixMilli) (fsm.UnixMilli, error) {
	hasRoom := len(list) < fsm.MaxRevoked || slices.ContainsFunc(list, func(r fsm.Revocation) bool { return r.Expires < now })
	if req.Retire == 0 || hasRoom {
		return now, nil
	}
	if !req.Force {
		return 0, ErrRotation.Because("the list of revoked certificates is full, and retiring the old authority needs one more entry").
			Hinted("add --force to drop the entries that expire no later than the old authority; then repeat any revocation made since pki rotate switch")
	}
	// Make sure that at least one entry is dropped, namely the one that expires first. A cutoff at the old
	// CA's expiry might drop none, because revocations by serial number expire later than any CA.
	first := slices.MinFunc(list, func(a, b fsm.Revocation) int { return cmp.Compare(a.Expires, b.Expires) })
	return max(req.Retire, first.Expires) + 1, nil
}

func readyToRotate(fleet model.Certificates, req model.RotateRequest) error {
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
