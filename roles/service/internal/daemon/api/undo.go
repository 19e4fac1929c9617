// This file begins, continues and cancels undos. The coordinator carries them out; see package undo.

package api

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (a API) undoRoutes(environment string) []access.Route {
	doc := access.JSONOf[model.UndoPlan]()
	get := func(path string, h http.Handler, doc access.Doc) access.Route {
		return access.Route{
			Method: http.MethodGet, Pattern: environment + path, Permission: access.EnvRead, Handler: h, Doc: &doc,
		}
	}
	return []access.Route{
		get("/undo", access.JSON(a.showUndo), access.Doc{
			Summary: "What undoing the newest migration would do", Response: doc,
			Parameters: []access.Parameter{
				access.Query[string]("to", "Undo all migrations that have followed this version."),
				access.Query[string]("id", "Show this undo instead, whether it has finished or not."),
			},
		}),
		get("/undos", access.JSON(a.listUndos), access.Doc{
			Summary: "The last undos, newest first", Response: access.JSONOf[model.UndoList](),
		}),
		{
			Method: http.MethodPost, Pattern: environment + "/undo", Permission: access.EnvDeploy,
			Activity: access.Deployment, Audit: "env.undo", Handler: access.JSON(a.undo),
			Doc: &access.Doc{
				Summary: "Begin, continue or cancel an undo", Request: access.JSONOf[model.UndoRequest](),
				Response: doc,
			},
		},
	}
}

// undoRequest collects the changes of one request, which are stored in one transaction with the undo's record.
type undoRequest struct {
	api    API
	place  place
	in     model.UndoRequest
	next   *record.Undo
	change record.UndoChange
}

func (a API) undo(w http.ResponseWriter, r *http.Request) (_ int, plan model.UndoPlan, err error) {
	var in model.UndoRequest
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, plan, err
	}
	if in.Absent != nil && *in.Absent < 0 {
		return 0, plan, model.ErrInvalid.Because("the field `absent` must be 0 or more")
	}
	for range maxAttempts { // The coordinator may change the record at any time.
		u := &undoRequest{api: a, in: in, change: record.UndoChange{Environment: nameOf(r), By: caller(r)}}
		if plan, err = u.handle(r.Context()); query.State(err) != record.UndoChanged {
			return http.StatusOK, plan, err
		}
	}
	return 0, plan, errUndoOutdated(nameOf(r))
}

func (u *undoRequest) handle(ctx context.Context) (plan model.UndoPlan, err error) {
	take, known := map[model.UndoStep]func(context.Context) error{
		model.UndoRun: u.run, model.UndoInterrupt: u.interrupt, model.UndoCancel: u.cancel,
	}[u.in.Step]
	if !known {
		return plan, model.ErrInvalid.Because("step: %.40q is not a step of an undo", u.in.Step)
	}
	if u.place, err = u.api.find(ctx, u.change.Environment); err != nil {
		return plan, err
	}
	if plan, err = u.api.planUndo(ctx, u.place, u.in.To); err != nil {
		return plan, err
	}
	access.Describe(ctx, "environment/"+plan.Environment, fmt.Sprintf("%s, back to %s", u.in.Step, plan.Version))
	// The request is a repetition.
	if runs := u.in.Step == model.UndoRun; runs && plan.Done || !runs && plan.Progress == nil {
		return plan, nil
	}
	if err := u.adopt(ctx, plan); err != nil {
		return plan, err
	}
	if err := take(ctx); err != nil {
		return plan, err
	}
	plan.Progress = u.next.Progress
	return plan, u.store(ctx)
}

// adopt checks that the caller may carry the plan out, and makes it the record that the request changes.
func (u *undoRequest) adopt(ctx context.Context, plan model.UndoPlan) error {
	p := u.place
	switch {
	case plan.Obstacle != "":
		return model.ErrNoUndo.Because("%s", plan.Obstacle).Hinted("%s", plan.Advice)
	case len(plan.Lacks) > 0:
		return access.ErrDenied.Because("this undo also needs the permissions %s", record.Names(plan.Lacks))
	case plan.Done || plan.Migration != u.in.Migration:
		return errUndoOutdated(p.Name)
	case p.Undo != nil:
		u.next = p.Undo.Clone()
		u.change.Old, u.change.New = p.Undo, u.next
		return nil
	}
	// These fields describe the present, so they are not stored.
	plan.Kept, plan.LoadsLate, plan.Absent = nil, nil, nil
	plan.Progress = &model.UndoProgress{ID: ulid.Make().String(), By: u.change.By}
	u.next = &record.Undo{UndoPlan: plan, Generation: p.Generation}
	u.change.New = u.next
	return u.checkCanFinish(ctx)
}

func errUndoOutdated(environment string) error {
	return model.ErrNoUndo.Because("%s has changed since the plan was shown", environment).
		Hinted("to see the present plan: forgeyard env undo %s", environment)
}

// mayBeAbsent returns the number of the application's hosts that the undo need not reach.
func (u *undoRequest) mayBeAbsent() int {
	return *cmp.Or(u.in.Absent, &u.place.Settings.Rollout.Absent)
}

// checkCanFinish looks for anything that would stop the undo after it has closed the site.
func (u *undoRequest) checkCanFinish(ctx context.Context) error {
	p := u.place
	if err := p.refuseWhileClosed(ctx); err != nil {
		return err
	}
	if len(p.Open()) > 0 {
		return model.ErrNoUndo.Because("%s has a rollout in progress", p.Name).Hinted("wait for it, or: forgeyard env abort %s --wait", p.Name)
	}
	if _, absent := p.Place(p.Environment, p.Live.Selector); len(absent) > u.mayBeAbsent() {
		return model.ErrNoUndo.Because("%s is absent, so the new version may go on writing from there", record.Names(absent)).
			Hinted("bring it back, or if it is switched off, add --absent %d", len(absent))
	}
	_, err := u.startRequest(ctx)
	return err
}

func (u *undoRequest) store(ctx context.Context) error {
	defer u.api.Bus.Notify(events.Rollouts)
	return u.api.Store.Batch(ctx, u.change.Queue)
}

// run hands the undo to the coordinator. It also continues one that needs help, or that is not coordinated.
func (u *undoRequest) run(ctx context.Context) error {
	progress := u.next.Progress
	if u.next.IsCoordinated() && (!progress.NeedsHelp() || progress.CancelledBy != "") {
		return nil
	}
	if len(u.place.Open()) > 0 {
		return model.ErrUndoing.Because("%s has a rollout in progress", u.place.Name).
			Hinted("wait for it, and repeat: forgeyard env undo %s", u.place.Name)
	}
	if err := u.download(ctx); err != nil {
		return err
	}
	if u.next.Progress.Start != "" && u.place.Home.Rollout == progress.Start {
		// An earlier attempt has restored the application's own volumes. A record of 0.11.0 lacks that entry.
		progress.Replaced = withEntry(progress.Replaced, u.place.Name, progress.Start)
	}
	check, err := u.startRequest(ctx)
	if err != nil {
		return err
	}
	if err := u.close(ctx, &check); err != nil {
		return err
	}
	progress.Check, progress.Start = u.requestCheck(check), ""
	progress.Phase, progress.Since = model.UndoPreparing, u.place.Now
	progress.BeganAt = cmp.Or(progress.BeganAt, u.place.Now)
	progress.Failure, progress.Log, progress.Waiting = "", nil, ""
	u.next.CloseFirst, u.next.MayBeAbsent = u.in.CloseFirst, u.mayBeAbsent()
	u.next.Resumes = u.next.Resumes || progress.Closed
	return nil
}

func (u *undoRequest) requestCheck(check record.Request) (id string) {
	check.Action, check.Undoes, check.Policy.Absent = model.Restart, "", max(check.Policy.Absent, u.mayBeAbsent())
	check.Undo = u.part()
	check.Undo.Check = true
	return u.request(check)
}

// close makes the undo close every application on its data, and requests the checks of the others. check is the
// application's own.
func (u *undoRequest) close(ctx context.Context, check *record.Request) error {
	all, err := u.api.read(ctx, "")
	if err != nil {
		return err
	}
	if err := requireReadable(ctx, all, ""); err != nil {
		return err
	}
	others := othersOf(u.next.UndoPlan, all)
	if u.next.Returns, err = u.api.returnsOf(ctx, u.place, u.next.UndoPlan, others); err != nil {
		return err
	}
	u.next.Closes, u.next.Released, u.next.Progress.Checks = []string{u.place.Name}, false, nil
	for _, other := range others {
		if err := u.closeOther(ctx, other); err != nil {
			return err
		}
	}
	if stop, needed := u.place.stopFirst(); needed {
		stop.Undo, u.next.Resumes = u.part(), true
		if id := u.request(stop); check.Restore != nil {
			check.Restore.Live = id
		}
	}
	return nil
}

func (u *undoRequest) closeOther(ctx context.Context, p place) error {
	if err := p.checkCanStop(ctx, u.place.Name, u.mayBeAbsent()); err != nil {
		return err
	}
	u.next.Closes = append(u.next.Closes, p.Name)
	if stop, needed := p.stopFirst(); needed {
		u.change.Requests = append(u.change.Requests, stop)
	}
	i := slices.IndexFunc(u.next.Returns, func(r model.Return) bool { return r.Environment == p.Name })
	if i < 0 {
		return nil
	}
	check, err := u.api.deploy(ctx, p, u.next.Returns[i].Version)
	if err != nil {
		return err
	}
	check.Instance, check.Selector, check.DroppedVolumes = "", p.Live.Selector, p.VolumesMissingFrom(*check.Revision)
	check.Policy = model.Policy{Watch: new(model.Duration), Absent: p.Settings.Rollout.Absent}
	u.next.Progress.Checks = withEntry(u.next.Progress.Checks, p.Name, u.requestCheck(check))
	return nil
}

func withEntry(m map[string]string, key, value string) map[string]string {
	if m == nil {
		m = map[string]string{}
	}
	m[key] = value
	return m
}

func (u *undoRequest) interrupt(ctx context.Context) error {
	if progress := u.next.Progress; progress.Stopped || len(progress.Replaced) > 0 || !u.next.IsCoordinated() {
		return nil
	}
	return u.cancel(ctx)
}

func (u *undoRequest) cancel(context.Context) error {
	if !u.next.IsCoordinated() {
		u.next.Progress.Phase = model.UndoStuck // The coordinator takes over, and gives the undo up.
	}
	u.next.Progress.CancelledBy = cmp.Or(u.next.Progress.CancelledBy, u.change.By)
	return nil
}

func (u *undoRequest) request(r record.Request) (id string) {
	r.ID, r.By = ulid.Make().String(), u.change.By
	u.change.Requests = append(u.change.Requests, r)
	return r.ID
}

func (u *undoRequest) part() *record.UndoPart {
	return &record.UndoPart{Environment: u.place.Name, ID: u.next.Progress.ID, SkipBackup: u.in.SkipBackup}
}

// rollout reads one of the undo's rollouts. It returns one that was refused if there is none.
func (u *undoRequest) rollout(ctx context.Context, id string) (record.Rollout, error) {
	var rows []record.Rollout
	err := u.api.Store.Batch(ctx, func(b *pgx.Batch) { query.Structs(b, &rows, record.RolloutsSQL+`WHERE r.id = $1`, id) })
	if err != nil {
		return record.Rollout{}, err
	}
	if len(rows) == 0 {
		return record.Rollout{State: model.Refused}, nil
	}
	return rows[0], nil
}

// restoreOf returns the environment of a backup, and the undo's restore of it. A restore that a later one has replaced counts as superseded.
func (u *undoRequest) restoreOf(ctx context.Context, b model.MigrationBackup) (place, record.Rollout, error) {
	r, err := u.rollout(ctx, u.next.Progress.Restores[b.Environment])
	if err != nil {
		return place{}, r, err
	}
	data, err := u.api.find(ctx, b.Environment)
	if err == nil && r.State == model.Live && data.Home.Rollout != r.ID {
		r.State = model.Superseded
	}
	return data, r, err
}

// otherBackups returns the backups of environments other than the application, whose own volumes are restored when it starts.
func (u *undoRequest) otherBackups() []model.MigrationBackup {
	return slices.DeleteFunc(slices.Clone(u.next.Backups), u.isOwn)
}

func (u *undoRequest) isOwn(b model.MigrationBackup) bool { return b.Environment == u.place.Name }

func (u *undoRequest) restoreRequest(
	ctx context.Context, data place, b model.MigrationBackup, version string,
) (record.Request, error) {
	if data.Settings.Backup == nil {
		return record.Request{}, errNoBackup(data.Name)
	}
	request, err := u.api.restoreRequest(ctx, data, version, record.Restore{
		Action: model.Restore, Of: data.Name, Backup: *data.Settings.Backup, Snapshot: b.Snapshot, Undo: u.part(),
		BacksUp: true,
	})
	if err == nil && u.in.SkipBackup {
		request.Restore.SavesDiscarded = false
	}
	return request, err
}

// download requests the restore of each other environment that has none, or whose restore has failed.
func (u *undoRequest) download(ctx context.Context) error {
	progress := u.next.Progress
	for _, b := range u.otherBackups() {
		data, earlier, err := u.restoreOf(ctx, b)
		if err != nil {
			return err
		}
		if earlier.State == model.Live || !earlier.State.Final() {
			continue
		}
		request, err := u.restoreRequest(ctx, data, b, "")
		if err != nil {
			return err
		}
		progress.Restores = withEntry(progress.Restores, b.Environment, u.request(request))
		progress.Stopped = false
		progress.Start = ""
	}
	return nil
}

// startRequest returns a rollout of the old version with the present settings and variables. It is a rollback or a restore, so it runs no migration.
func (u *undoRequest) startRequest(ctx context.Context) (request record.Request, err error) {
	p, version := u.place, u.next.Version
	var was []record.Rollout
	if err := u.api.Store.Batch(ctx, func(b *pgx.Batch) { query.Structs(b, &was, versionSQL, p.Name, version) }); err != nil {
		return request, err
	}
	own := slices.IndexFunc(u.next.Backups, u.isOwn)
	if own >= 0 && u.next.Progress.Replaced[p.Name] == "" {
		request, err = u.restoreRequest(ctx, p, u.next.Backups[own], version)
	} else {
		request, err = u.api.deploy(ctx, p, version)
	}
	if err != nil {
		return request, err
	}
	if len(was) == 0 || was[0].FilesDigest != model.FilesDigest(request.Revision.Files) {
		return request, model.ErrNoUndo.Because("the release %s is no longer the one that ran in %s", version, p.Name).
			Hinted("see: forgeyard release list %s", p.Settings.Project())
	}
	return p.Returning(request, was[0]), nil
}
