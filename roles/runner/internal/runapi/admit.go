// This file submits runs, subject to the admission policy and the queue limit, and recognizes repeated submissions.

package runapi

import (
	"context"
	"errors"
	"net/http"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// Admit applies the admission policy to a run, and returns an error if the run is refused. Otherwise it calls `store` with
// the run and the policy modules' revision. The modules may have modified the run. If `store` fails, Admit may call it again.
type Admit func(ctx context.Context, spec model.RunSpec, store func(admitted model.RunSpec, revision string) error) error

func admitAll(_ context.Context, spec model.RunSpec, store func(model.RunSpec, string) error) error {
	return store(spec, "")
}

// Submit does what POST /v1/runs does, on behalf of the context's caller. It detects a repeated submission by comparing the specification as it was before
// policy modules changed it.
func (a *API) Submit(ctx context.Context, spec model.RunSpec, key string) (id string, created bool, err error) {
	if err := spec.Validate(); err != nil {
		return "", false, ErrSpec.Because("%v", err)
	}
	spec = spec.Normalized()
	id, created, err = a.submitOnce(ctx, store.FenceIn(ctx), request{spec: spec, key: key})
	if errors.Is(err, ErrKeyReused) && spec.Source != "" && a.cfg.Blobs != nil {
		id, err = a.replayedFromOtherCheckout(ctx, spec, key)
	}
	return id, created, err
}

// SubmitConfined submits a run, and restricts it to the agents that c allows. The restriction is added after the policy modules have admitted
// the run, so they cannot remove it. In a rerun, each job that is not repeated takes the result of the earlier run's job with the same name.
func (a *API) SubmitConfined(ctx context.Context, spec model.RunSpec, key string, c model.Confinement, rerun model.Rerun) (id string, err error) {
	return a.SubmitProtected(ctx, spec, key, c, rerun, model.Protection{})
}

// SubmitProtected submits a build's run. The Confinement restricts which agents may take its jobs, and
// the Protection says which jobs also need a trusted agent.
func (a *API) SubmitProtected(
	ctx context.Context, spec model.RunSpec, key string, c model.Confinement, rerun model.Rerun, p model.Protection,
) (id string, err error) {
	r := request{spec: spec, key: key, confinement: c, rerun: rerun, protection: p}
	return a.submitBuild(ctx, store.FenceIn(ctx), r)
}

// SubmitFenced is SubmitProtected for the role that holds g. It fails with cluster.ErrFenced if that epoch is over.
func (a *API) SubmitFenced(
	ctx context.Context, g cluster.RoleGuard,
	spec model.RunSpec, key string, c model.Confinement, rerun model.Rerun, p model.Protection,
) (id string, err error) {
	r := request{spec: spec, key: key, confinement: c, rerun: rerun, protection: p}
	return a.submitBuild(ctx, store.FenceOf(g), r)
}

// submitBuild validates and normalizes the specification in r, and stores the run.
func (a *API) submitBuild(ctx context.Context, fence store.Fence, r request) (id string, err error) {
	if err := r.spec.Validate(); err != nil {
		return "", ErrSpec.Because("%v", err)
	}
	r.spec = r.spec.Normalized()
	id, _, err = a.submitOnce(ctx, fence, r)
	return id, err
}

// submitOnce stores the run in r, whose specification must be normalized. It creates nothing if an
// identical run was already submitted with the same idempotency key.
func (a *API) submitOnce(ctx context.Context, fence store.Fence, r request) (id string, created bool, err error) {
	if err := a.allowFlow(ctx, r); err != nil {
		return "", false, err
	}
	var attempted bool // attempted is true if err came from the insert. In that case the insert has already checked for a duplicate submission.
	err = a.cfg.Admit(ctx, r.spec, func(admitted model.RunSpec, revision string) (err error) {
		attempted = false
		if err := a.admit(ctx, admitted); err != nil {
			return err
		}
		if err := a.allowImages(admitted); err != nil {
			return err
		}
		if admitted, err = a.withTrustLabels(ctx, r, admitted); err != nil {
			return err
		}
		if r.reused, err = a.reusable(ctx, admitted.Jobs, r.rerun); err != nil {
			return err
		}
		id, created, err = insertRun(ctx, fence, a.cfg.Store, r, admitted, revision)
		attempted = true
		if created {
			a.quota.took(admitted.Queue, len(admitted.Jobs))
			a.cfg.Notify(events.Work)
		}
		return err
	})
	if err == nil || attempted {
		return id, created, err
	}
	// If this submission was accepted earlier, return that run, even if the queue has since filled up or the policy modules have changed.
	if id, replayErr := replayed(ctx, a.cfg.Store, r); replayErr != nil || id != "" {
		return id, false, replayErr
	}
	return "", false, err
}

var errDenied = &access.Fault{
	Status: http.StatusForbidden, Code: "FY-AUTH-006", Message: "the caller lacks the required permission",
	Hint: "leave cancel out, or get a token that has the permission",
}

// allowFlow checks that the caller may cancel runs, if its run would cancel others.
func (a *API) allowFlow(ctx context.Context, r request) error {
	if c := r.spec.Concurrency; c != nil && c.Cancel && r.confinement.GroupScope == "" && !access.CallerOf(ctx).May(access.RunCancel) {
		return errDenied.Because("concurrency.cancel cancels other runs, which needs the permission %s", access.RunCancel)
	}
	return nil
}
