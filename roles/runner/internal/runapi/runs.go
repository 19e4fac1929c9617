// This file has the HTTP handlers that submit, list, show and cancel runs.

package runapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/artifact"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// ErrSourceMissing (FY-RUN-004): the run names a source that is not stored.
var ErrSourceMissing = &access.Fault{
	Status: http.StatusUnprocessableEntity, Code: "FY-RUN-004", Message: "the run's source is not stored",
	Hint: "upload it with POST /v1/sources and submit again",
}

func (a *API) submit(w http.ResponseWriter, r *http.Request) error {
	var spec model.RunSpec
	if err := access.ReadJSON(w, r, &spec); err != nil {
		return err
	}
	id, created, err := a.Submit(r.Context(), spec, r.Header.Get(IdempotencyHeader))
	spec.Queue = cmp.Or(spec.Queue, model.DefaultQueue)
	return a.answer(w, r, id, created, spec, err)
}

// answer writes the HTTP response to a run submission. It contains the new run, or the existing one
// for a repeated submission. If err is not nil, answer returns it instead.
func (a *API) answer(w http.ResponseWriter, r *http.Request, id string, created bool, spec model.RunSpec, err error) error {
	if errors.Is(err, ErrQueueFull) {
		w.Header().Set("Retry-After", strconv.Itoa(int(quotaRetry/time.Second)))
	}
	if err != nil {
		return err
	}
	status := http.StatusOK
	if created {
		status = http.StatusCreated
	}
	run, err := Get(r.Context(), a.cfg.Store, id)
	if err != nil {
		// Reading the run back has failed, but it is stored. Answer with what is known, because an error would make the client submit it twice.
		run = model.Run{ID: id, Name: spec.Name, Queue: spec.Queue, Source: spec.Source, State: model.RunRunning}
	}
	w.Header().Set("Location", "/v1/runs/"+id)
	return writeRun(w, status, run)
}

// admit returns an error for a new run that could never start, or that would exceed the queue limits.
func (a *API) admit(ctx context.Context, spec model.RunSpec) error {
	if err := a.haveSource(ctx, spec.Source); err != nil {
		return err
	}
	return a.quota.admit(ctx, spec.Queue, len(spec.Jobs))
}

// haveSource returns an error if a run's source archive is not in the artifact store. It renews an old archive
// by storing it again. Otherwise garbage collection could delete the archive before the new run references it.
func (a *API) haveSource(ctx context.Context, source string) error {
	if source == "" {
		return nil
	}
	if a.cfg.Blobs == nil {
		return ErrNoArtifactStore
	}
	d, err := artifactmodel.ParseDigest(source)
	if err != nil {
		return ErrSpec.Because("source: %v", err)
	}
	_, err = artifact.Renew(ctx, a.cfg.Blobs, d)
	if errors.Is(err, artifact.ErrMissing) {
		return ErrSourceMissing.Because("the run's source %s is not stored", source)
	}
	return err
}

func (a *API) list(w http.ResponseWriter, r *http.Request) error {
	f, err := filterOf(r)
	if err != nil {
		return err
	}
	runs, next, err := List(r.Context(), a.cfg.Store, f)
	if err != nil {
		return err
	}
	access.WriteJSON(w, http.StatusOK, model.RunListDocument{APIVersion: apiVersion, Kind: kindRuns, Runs: runs, Next: next})
	return nil
}

func filterOf(r *http.Request) (Filter, error) {
	q := r.URL.Query()
	f := Filter{After: q.Get("after"), State: model.RunState(q.Get("state")), Queue: q.Get("queue"), Name: q.Get("name")}
	var err error
	if f.Limit, err = access.QueryInt(q, "limit", 0, MaxList); err != nil {
		return f, err
	}
	if f.After != "" {
		// Pages are ordered by the IDs' text, so a non-canonical ID would select the wrong page.
		if id, err := ulid.ParseStrict(f.After); err != nil || id.String() != f.After {
			return f, access.ErrBadRequest.Because("after: %.64q is not a run ID", f.After)
		}
	}
	switch f.State {
	case "", model.RunRunning, model.RunSucceeded, model.RunFailed, model.RunCancelled:
	default:
		return f, access.ErrBadRequest.Because("state: %.20q is not one of running, succeeded, failed, cancelled", string(f.State))
	}
	if f.Queue != "" && !model.IsPlain(f.Queue, model.MaxQueue) {
		return f, access.ErrBadRequest.Because("queue: %.80q is not a valid queue name", f.Queue)
	}
	if f.Name != "" {
		if err := model.ValidateName("name", f.Name); err != nil {
			return f, access.ErrBadRequest.Because("%v", err)
		}
	}
	return f, nil
}

func (a *API) show(w http.ResponseWriter, r *http.Request) error {
	run, err := Get(r.Context(), a.cfg.Store, r.PathValue("id"))
	if err != nil {
		return err
	}
	return writeRun(w, http.StatusOK, run)
}

func (a *API) cancel(w http.ResponseWriter, r *http.Request) error {
	var req model.CancelRequest
	if err := optionalJSON(w, r, &req); err != nil {
		return err
	}
	id := r.PathValue("id")
	detail := req.Reason
	if req.Job != "" {
		detail = strings.TrimSuffix("job "+req.Job+": "+req.Reason, ": ")
	}
	access.Describe(r.Context(), "run/"+store.Text(id, 64), store.Text(detail, 500))
	marked, err := CancelRun(r.Context(), a.cfg.Store, id, req.Job, req.Reason)
	if marked > 0 {
		a.cfg.Notify(events.Cancels)
	}
	if err != nil {
		return err
	}
	run, err := Get(r.Context(), a.cfg.Store, id)
	if err != nil {
		return fmt.Errorf("the run is being cancelled, but its current state cannot be read: %w", err)
	}
	return writeRun(w, http.StatusOK, run)
}

func writeRun(w http.ResponseWriter, status int, run model.Run) error {
	access.WriteJSON(w, status, model.RunDocument{APIVersion: apiVersion, Kind: kindRun, Run: run})
	return nil
}
