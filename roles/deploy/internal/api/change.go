// This file has the routes that plan, request, abort and roll back a deployment.

package api

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/artifact"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/coordinator"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/record"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/store"
)

// These are the errors of the deployment routes.
var (
	ErrArtifact = &access.Fault{
		Status: http.StatusUnprocessableEntity, Code: "FY-DEPLOY-001", Message: "the bundle is invalid",
		Hint: "nothing was changed; build it again: forgeyard deploy build DIR --out FILE",
	}
	ErrUnavailable = &access.Fault{Status: http.StatusConflict, Code: "FY-DEPLOY-006", Message: "this fleet is not set up to deploy"}
	ErrNothingToDo = &access.Fault{
		Status: http.StatusConflict, Code: "FY-DEPLOY-010", Message: "there is nothing to abort or roll back", Hint: "see: forgeyard deploy list",
	}
	errKeyReused = &access.Fault{
		Status: http.StatusConflict, Code: "FY-DEPLOY-011", Message: "the idempotency key belongs to another deployment request", Hint: "use a new key",
	}
)

// maxCaller limits the length of a caller's name and of its idempotency key, in bytes.
const maxCaller = 128

func caller(ctx context.Context) string { return store.Text(access.CallerOf(ctx).String(), maxCaller) }

// unavailable returns an error if the fleet is not configured for deployments. It calls the function "nodes" only if no daemon owns the coordinator role.
func (a *API) unavailable(nodes func() []model.NodeStatus) *access.Fault {
	mayCoordinate := func(n model.NodeStatus) bool { return n.Report == nil || n.Report.Coordinates }
	switch {
	case !a.cfg.Enabled:
		return ErrUnavailable.Because("deployments are turned off").Hinted("set deploy.enabled to true on every daemon")
	case a.cfg.Fleet.View().Role(fsm.DeploymentCoordinator).Vacant() && !a.cfg.Node.Report().Coordinates && !slices.ContainsFunc(nodes(), mayCoordinate):
		return ErrUnavailable.Because("no daemon runs the DeploymentCoordinator role").
			Hinted("add DeploymentCoordinator to roles in the daemons' configuration, or remove that setting, and restart them")
	case a.cfg.Blobs == nil:
		return ErrUnavailable.Because("this daemon has no artifact store for bundles").Hinted("set cas.url on every daemon")
	}
	return nil
}

func (a *API) checkAvailable(ctx context.Context) error {
	if fault := a.unavailable(func() []model.NodeStatus { return a.cfg.Fleet.Inspect(ctx) }); fault != nil {
		return fault
	}
	return nil
}

func readArtifact(r *http.Request) ([]byte, *bundle.Artifact, error) {
	data, err := io.ReadAll(r.Body)
	if err != nil {
		return nil, nil, err
	}
	parsed, err := bundle.Read(data)
	if err != nil {
		return nil, nil, ErrArtifact.Because("the bundle is invalid: %v", err)
	}
	return data, parsed, nil
}

func (a *API) plan(_ http.ResponseWriter, r *http.Request) (d model.PlanDocument, err error) {
	ctx := r.Context()
	_, candidate, err := readArtifact(r)
	if err != nil {
		return d, err
	}
	live, err := a.cfg.DB.Live(ctx)
	if err != nil {
		return d, err
	}
	base, err := a.cfg.DB.Manifest(ctx, live)
	if err != nil {
		return d, err
	}
	nodes := a.cfg.Fleet.Inspect(ctx)
	d = model.PlanDocument{
		Header: header("DeploymentPlan"), Identity: candidate.Identity, Changed: bundle.Changed(base, candidate.Manifest),
		Nodes: len(nodes), Problems: []string{},
	}
	if live != nil {
		d.Live = live.Revision
	}
	view := a.cfg.Fleet.View()
	if fault := a.unavailable(func() []model.NodeStatus { return nodes }); fault != nil {
		d.Problems = append(d.Problems, fault.Message+"; "+fault.Hint)
	} else if view.Role(fsm.DeploymentCoordinator).Vacant() || view.Stale(a.cfg.Now()) {
		d.Problems = append(d.Problems, "no DeploymentCoordinator is active; see: forgeyard cluster status")
	}
	if access.Deployment.BlockedBy(view.Maintenance) {
		d.Problems = append(d.Problems, "the cluster is in maintenance: "+view.Maintenance.String())
	}
	pending, err := a.cfg.DB.Pending(ctx)
	if err != nil {
		return d, err
	}
	if pending != nil && pending.State == model.Rolling {
		d.Problems = append(d.Problems, coordinator.RollingInFlight(*pending))
	}
	if candidate.Manifest.IsImage() {
		d.Image, d.Changed, d.Problems = candidate.Manifest.Image, []string{}, append(d.Problems, a.cfg.CanRoll(ctx, nodes)...)
		return d, nil
	}
	d.Problems = append(d.Problems, a.cfg.Fleet.Preconditions(nodes, d.Live, candidate.Manifest)...)
	if err := a.tryLoad(ctx, base, candidate); err != nil {
		d.Problems = append(d.Problems, err.Error())
	}
	return d, nil
}

// tryLoad checks that a new bundle could be deployed, by classifying, compiling and testing it on this daemon. It discards the result.
func (a *API) tryLoad(ctx context.Context, base bundle.Manifest, candidate *bundle.Artifact) error {
	if err := bundle.CheckDirect(base, candidate.Manifest, a.cfg.Loader.ABI()); err != nil {
		return err
	}
	if a.cfg.Node.Report().Allow.Check(candidate.Manifest.Names()) != nil {
		// Do not load policy modules that the allowlist forbids. No error is needed here, because the deployment's precondition check reports them.
		return nil
	}
	if _, err := candidate.Docs(); err != nil {
		return err
	}
	g, err := candidate.Load(ctx, a.cfg.Loader)
	if err == nil {
		g.Close()
	}
	return err
}

func (a *API) apply(w http.ResponseWriter, r *http.Request) (d model.TargetDocument, err error) {
	data, candidate, err := readArtifact(r)
	if err != nil {
		return d, err
	}
	if err := a.checkAvailable(r.Context()); err != nil {
		return d, err
	}
	if candidate.Manifest.IsImage() {
		if err := a.checkImage(r.Context(), candidate.Manifest.Image); err != nil {
			return d, err
		}
	}
	if _, err := a.cfg.Blobs.Put(r.Context(), bytes.NewReader(data), artifact.Want{Digest: artifactmodel.DigestOf(data)}); err != nil {
		return d, err
	}
	return a.promote(w, r, record.Request{Identity: candidate.Identity, Manifest: candidate.Manifest})
}

func (a *API) promote(w http.ResponseWriter, r *http.Request, request record.Request) (d model.TargetDocument, err error) {
	request.By, request.Key = caller(r.Context()), r.Header.Get(runner.IdempotencyHeader)
	if store.Text(request.Key, maxCaller) != request.Key {
		return d, access.ErrBadRequest.Because("the idempotency key must be UTF-8 of at most %d bytes", maxCaller)
	}
	t, created, err := a.cfg.DB.Promote(r.Context(), request)
	switch {
	case err != nil:
		return d, err
	// A request that reuses an idempotency key must match the original request. For a rollback, do not
	// compare the revisions: the rollback's target changes once the original request has gone live.
	case t.Rollback != request.Rollback || t.Forced != request.Forced || !t.Rollback && t.Identity != request.Identity:
		return d, errKeyReused
	case created:
		w.Header().Set("Location", "/v1/deployments/"+t.ID)
		a.cfg.Changed()
	}
	detail := fmt.Sprintf("revision %s, modules %v", t.Revision.Short(), t.Modules)
	if t.Image != "" {
		detail = "image " + string(t.Image)
	}
	access.Describe(r.Context(), "deploy/"+t.ID, detail)
	return document(t), nil
}

func (a *API) rollback(forced bool) func(http.ResponseWriter, *http.Request) (model.TargetDocument, error) {
	return func(w http.ResponseWriter, r *http.Request) (d model.TargetDocument, err error) {
		ctx := r.Context()
		var body model.RollbackRequest
		if r.ContentLength != 0 {
			if err := access.ReadJSON(w, r, &body); err != nil {
				return d, err
			}
		}
		if err := a.checkAvailable(ctx); err != nil {
			return d, err
		}
		live, err := a.cfg.DB.Live(ctx)
		if err != nil {
			return d, err
		}
		if live == nil {
			return d, ErrNothingToDo.Because("nothing was deployed yet, so there is nothing to roll back")
		}
		var before *model.Target
		if !body.Empty {
			if before, err = a.cfg.DB.Predecessor(ctx, *live); err != nil {
				return d, err
			}
		}
		request := record.Request{Rollback: true, Forced: forced}
		if before != nil {
			request.Identity = before.Identity
		}
		if request.Manifest, err = a.cfg.DB.Manifest(ctx, before); err != nil {
			return d, err
		}
		return a.promote(w, r, request)
	}
}

func (a *API) abort(_ http.ResponseWriter, r *http.Request) (d model.TargetDocument, err error) {
	ctx := r.Context()
	t, err := a.find(ctx, r.PathValue("id"))
	if err != nil {
		return d, err
	}
	access.Describe(ctx, "deploy/"+t.ID, "it was "+string(t.State))
	accepted, err := a.cfg.DB.Abort(ctx, t.ID, caller(ctx))
	if err != nil {
		return d, err
	}
	a.cfg.Changed()
	if t, err = a.find(ctx, t.ID); err != nil {
		return d, err
	}
	if !accepted && t.AbortRequestedBy == "" {
		return d, ErrNothingToDo.Because("deployment %s has already finished: %s", t.ID, t.State).
			Hinted("to undo the live deployment: forgeyard deploy rollback")
	}
	return document(t), nil
}
