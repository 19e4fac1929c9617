// This file takes the steps of an undo. The client asks for each and waits for its rollouts, but the order is enforced here.

package api

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (a API) undoRoutes(environment string) []access.Route {
	doc := access.JSONOf[model.UndoPlan]()
	return []access.Route{{
		Method: http.MethodGet, Pattern: environment + "/undo", Permission: access.EnvRead, Handler: access.JSON(a.showUndo),
		Doc: &access.Doc{
			Summary: "What undoing the newest migration would do", Response: doc,
			Parameters: []access.Parameter{access.Query[string]("to", "Undo all migrations that have followed this version.")},
		},
	}, {
		Method: http.MethodPost, Pattern: environment + "/undo", Permission: access.EnvDeploy, Activity: access.Deployment, Audit: "env.undo",
		Handler: access.JSON(a.undo), Doc: &access.Doc{Summary: "Take one step of an undo", Request: access.JSONOf[model.UndoRequest](), Response: doc},
	}}
}

// undoStep collects the changes of one step, which are stored in one transaction with the undo's record.
type undoStep struct {
	api    API
	place  place
	in     model.UndoRequest
	by     string
	next   record.Undo
	ended  bool
	writes []func(*pgx.Batch)
}

func (a API) undo(w http.ResponseWriter, r *http.Request) (_ int, plan model.UndoPlan, err error) {
	ctx, u := r.Context(), &undoStep{api: a, by: caller(r)}
	if err := access.ReadJSON(w, r, &u.in); err != nil {
		return 0, plan, err
	}
	take, known := map[model.UndoStep]func(context.Context) error{
		model.UndoDownload: u.download, model.UndoClose: u.close, model.UndoRestore: u.restore,
		model.UndoStart: u.start, model.UndoOpen: u.open, model.UndoCancel: u.cancel,
	}[u.in.Step]
	if !known {
		return 0, plan, model.ErrInvalid.Because("step: %.40q is not a step of an undo", u.in.Step)
	}
	if u.place, err = a.find(ctx, nameOf(r)); err != nil {
		return 0, plan, err
	}
	if plan, err = a.planUndo(ctx, u.place, u.in.To); err != nil {
		return 0, plan, err
	}
	access.Describe(ctx, "environment/"+plan.Environment, fmt.Sprintf("%s, back to %s", u.in.Step, plan.Version))
	if repeated := u.in.Step == model.UndoOpen && plan.Done || u.in.Step == model.UndoCancel && plan.Progress == nil; repeated {
		return http.StatusOK, plan, nil
	}
	if err := u.adopt(ctx, plan); err != nil {
		return 0, plan, err
	}
	if err := take(ctx); err != nil {
		return 0, plan, err
	}
	return http.StatusOK, u.next.UndoPlan, u.store(ctx)
}

// adopt checks that the caller may carry the plan out, and makes it the record that the step changes.
func (u *undoStep) adopt(ctx context.Context, plan model.UndoPlan) error {
	switch p := u.place; {
	case plan.Obstacle != "":
		return model.ErrNoUndo.Because("%s", plan.Obstacle).Hinted("%s", plan.Advice)
	case len(plan.Lacks) > 0:
		return access.ErrDenied.Because("this undo also needs the permissions %s", record.Names(plan.Lacks))
	case plan.Done || plan.Migration != u.in.Migration, p.Undo == nil && u.in.Step != model.UndoDownload:
		return u.outdated()
	case p.Undo != nil:
		u.next = *p.Undo
		plan.Progress = new(*plan.Progress)
		u.next.UndoPlan = plan
		return nil
	}
	plan.Progress = &model.UndoProgress{ID: ulid.Make().String(), By: u.by}
	u.next = record.Undo{UndoPlan: plan, Generation: u.place.Generation}
	return u.checkCanFinish(ctx)
}

func (u *undoStep) outdated() error {
	return model.ErrNoUndo.Because("%s has changed since the plan was shown", u.place.Name).
		Hinted("to see the present plan: forgeyard env undo %s", u.place.Name)
}

// checkCanFinish looks for anything that would stop the undo after it has closed the site.
func (u *undoStep) checkCanFinish(ctx context.Context) error {
	p := u.place
	if len(p.Open()) > 0 {
		return model.ErrNoUndo.Because("%s has a rollout in progress", p.Name).Hinted("wait for it, or: forgeyard env abort %s --wait", p.Name)
	}
	if _, absent := p.Place(p.Environment, p.Live.Selector); len(absent) > 0 {
		return model.ErrNoUndo.Because("%s is absent, so the new version may go on writing from there", record.Names(absent)).
			Hinted("bring it back, or if it is lost: forgeyard host remove %s", absent[0])
	}
	if p.Settings.Public() {
		if err := u.api.checkEnforceable(ctx, p.Settings, wire.CanRules, "maintenance of an environment"); err != nil {
			return err
		}
	}
	_, err := u.startRequest(ctx)
	return err
}

// lockUndoSQL locks an environment, and reports whether its undo is still $2.
const lockUndoSQL = `SELECT ` + record.UndoSQL + ` IS NOT DISTINCT FROM $2::jsonb FROM forge.environments e WHERE name = $1 FOR NO KEY UPDATE`

func (u *undoStep) store(ctx context.Context) error {
	defer u.api.Bus.Notify(events.Rollouts)
	next, unchanged := &u.next, false
	if u.ended {
		next = nil
	}
	err := u.api.Store.Tx(ctx, func(ctx context.Context, tx pgx.Tx) error {
		if err := tx.QueryRow(ctx, lockUndoSQL, u.place.Name, u.place.Undo).Scan(&unchanged); err != nil || !unchanged {
			return err
		}
		b := &pgx.Batch{}
		for _, write := range u.writes {
			write(b)
		}
		b.Queue(`UPDATE forge.environments SET undo = $2 WHERE name = $1`, u.place.Name, next)
		return tx.SendBatch(ctx, b).Close()
	})
	if err == nil && !unchanged {
		return u.outdated()
	}
	return err
}

func (u *undoStep) request(r record.Request) (id string) {
	r.ID, r.By = ulid.Make().String(), u.by
	u.writes = append(u.writes, r.Queue)
	return r.ID
}

// rollout reads one of the undo's rollouts. It returns one that was refused if there is none.
func (u *undoStep) rollout(ctx context.Context, id string) (record.Rollout, error) {
	var rows []record.Rollout
	err := u.api.Store.Batch(ctx, func(b *pgx.Batch) { query.Structs(b, &rows, record.RolloutsSQL+`WHERE r.id = $1`, id) })
	return append(rows, record.Rollout{State: model.Refused})[0], err
}

// restoreOf returns the environment of a backup, and the undo's restore of it. A restore that a later one has replaced counts as superseded.
func (u *undoStep) restoreOf(ctx context.Context, b model.MigrationBackup) (place, record.Rollout, error) {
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
func (u *undoStep) otherBackups() []model.MigrationBackup {
	return slices.DeleteFunc(slices.Clone(u.next.Backups), u.isOwn)
}

func (u *undoStep) isOwn(b model.MigrationBackup) bool { return b.Environment == u.place.Name }

func (u *undoStep) restoreRequest(ctx context.Context, data place, b model.MigrationBackup, version string) (record.Request, error) {
	if data.Settings.Backup == nil {
		return record.Request{}, errNoBackup(data.Name)
	}
	return u.api.restoreRequest(ctx, data, version, record.Restore{
		Action: model.Restore, Of: data.Name, Backup: *data.Settings.Backup, Snapshot: b.Snapshot,
		Undo: &record.UndoPart{Environment: u.place.Name, ID: u.next.Progress.ID, SkipBackup: u.in.SkipBackup},
	})
}

func (u *undoStep) download(ctx context.Context) error {
	progress, restores := u.next.Progress, map[string]string{}
	maps.Copy(restores, progress.Restores)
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
		restores[b.Environment], progress.Stopped, progress.Start = u.request(request), false, ""
	}
	progress.Restores = restores
	return nil
}

// requireRestores returns an error unless the restores of all other environments pass a test.
func (u *undoStep) requireRestores(ctx context.Context, test func(record.Rollout) bool) error {
	for _, b := range u.otherBackups() {
		if _, r, err := u.restoreOf(ctx, b); err != nil {
			return err
		} else if !test(r) {
			return u.tooEarly("the restore of " + b.Environment + " is " + string(r.State))
		}
	}
	return nil
}

func (u *undoStep) tooEarly(why string) error {
	return model.ErrUndoing.Because("the step %s cannot run, because %s", u.in.Step, why).Hinted("to continue: forgeyard env undo %s", u.place.Name)
}

func isLive(r record.Rollout) bool { return r.State == model.Live }

func (u *undoStep) close(ctx context.Context) error {
	if p := u.place; p.Settings.Public() && p.Maintenance == nil {
		m := model.Maintenance{By: u.by, Reason: "going back to " + u.next.Version + " with its data", RetryAfter: model.Duration(model.DefaultRetryAfter)}
		u.next.Maintenance = true
		u.writes = append(u.writes, func(b *pgx.Batch) {
			b.Queue(beginMaintenanceSQL, p.Name, "maintenance.began", "begun by "+m.By+": "+m.Reason, m, "")
		})
	}
	u.next.Progress.Closed = true
	return u.requireRestores(ctx, func(r record.Rollout) bool { return r.Document().HasDownloaded() })
}

// allHosts reports whether every host is present, has carried out the live rollout, and passes a test.
func (p place) allHosts(test func(model.HostStatus) bool) bool {
	return !slices.ContainsFunc(p.hostStatuses(nil), func(h model.HostStatus) bool { return !h.Present || !h.Current || !test(h) })
}

// markUndoneSQL records that the versions $2 are undone. It forgets those whose releases are gone.
const markUndoneSQL = `
UPDATE forge.environments e SET undone = (
  SELECT jsonb_object_agg(key, value) FROM jsonb_each(coalesce(e.undone, '{}') || (SELECT jsonb_object_agg(v, $3::bigint) FROM unnest($2::text[]) v))
   WHERE EXISTS (SELECT FROM forge.releases WHERE (project, version) = (split_part($1, '/', 1), key) AND deleted_at IS NULL))
 WHERE name = $1`

func (u *undoStep) restore(context.Context) error {
	p, progress := u.place, u.next.Progress
	exited := !p.Serves() && len(p.Open()) == 0 && p.allHosts(func(h model.HostStatus) bool { return h.Remains == "" })
	if !progress.Stopped && (!progress.Closed || !exited) {
		return u.tooEarly(p.Name + " has not stopped")
	}
	progress.Stopped = true
	u.writes = append(u.writes, func(b *pgx.Batch) { b.Queue(markUndoneSQL, p.Name, u.next.Undoes, p.LastOrdinal()) })
	return nil
}

// startRequest returns a rollout of the old version with the present settings and variables. It is a rollback or a restore, so it runs no migration.
func (u *undoStep) startRequest(ctx context.Context) (request record.Request, err error) {
	p, version := u.place, u.next.Version
	var was []record.Rollout
	if err := u.api.Store.Batch(ctx, func(b *pgx.Batch) { query.Structs(b, &was, versionSQL, p.Name, version) }); err != nil {
		return request, err
	}
	if own := slices.IndexFunc(u.next.Backups, u.isOwn); own >= 0 {
		request, err = u.restoreRequest(ctx, p, u.next.Backups[own], version)
	} else {
		request, err = u.api.deploy(ctx, p, version)
		request.Action, request.Instance, request.Policy = model.Rollback, "", model.Policy{Watch: new(model.Duration)}
	}
	if err != nil {
		return request, err
	}
	if len(was) == 0 || was[0].FilesDigest != model.FilesDigest(request.Revision.Files) {
		return request, model.ErrNoUndo.Because("the release %s is no longer the one that ran in %s", version, p.Name).
			Hinted("see: forgeyard release list %s", p.Settings.Project())
	}
	request.Selector, request.DroppedVolumes = p.Live.Selector, p.VolumesMissingFrom(*request.Revision)
	request.Revision.ImageDigest = cmp.Or(was[0].Revision.ImageDigest, request.Revision.ImageDigest)
	if p.Served.Revision.Version != version {
		request.Undoes = p.Served.ID
	}
	return request, nil
}

func (u *undoStep) start(ctx context.Context) error {
	p, progress := u.place, u.next.Progress
	if !progress.Stopped {
		return u.tooEarly(p.Name + " has not stopped")
	}
	if err := u.requireRestores(ctx, isLive); err != nil {
		return err
	}
	gaveUp := slices.ContainsFunc(p.hostStatuses(nil), func(h model.HostStatus) bool { return h.GaveUp })
	starting := slices.ContainsFunc(p.Open(), func(r record.Rollout) bool { return r.ID == progress.Start })
	if starting || u.runsOldVersion() && !gaveUp && !p.Live.LostVisitor() {
		return nil
	}
	request, err := u.startRequest(ctx)
	if err == nil {
		progress.Start = u.request(request)
	}
	return err
}

func (u *undoStep) runsOldVersion() bool {
	return u.next.Progress.Start != "" && u.place.Serves() && u.place.Live.Revision.Version == u.next.Version
}

func (u *undoStep) open(ctx context.Context) error {
	p := u.place
	if !u.runsOldVersion() || !p.allHosts(func(h model.HostStatus) bool { return h.Healthy }) {
		return u.tooEarly(u.next.Version + " is not healthy on every host")
	}
	u.ended = true
	u.writes = append(u.writes, func(b *pgx.Batch) {
		if u.next.Maintenance {
			b.Queue(endMaintenanceSQL, p.Name, "maintenance.ended", "ended by "+u.by)
		}
		for _, backup := range u.next.Backups { // Until then the newest snapshot, which a recovery would take, has the undone migration.
			b.Queue(record.RequestBackupSQL, ulid.Make().String(), backup.Environment, model.BackupTask, record.CommandRequest{Extra: true}, u.by)
		}
	})
	return u.requireRestores(ctx, isLive)
}

// cancel deletes the record. The restores that have not begun to replace their data then revert.
func (u *undoStep) cancel(ctx context.Context) error {
	u.ended = true
	replaced := u.runsOldVersion()
	err := u.requireRestores(ctx, func(r record.Rollout) bool {
		replaced = replaced || isLive(r)
		return r.State.Final() || !u.next.Progress.Stopped
	})
	if u.next.Progress.Stopped && !replaced {
		u.writes = append(u.writes, func(b *pgx.Batch) {
			b.Queue(`UPDATE forge.environments SET undone = undone - $2::text[] WHERE name = $1`, u.place.Name, u.next.Undoes)
		})
	}
	return err
}
