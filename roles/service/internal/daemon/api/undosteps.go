// This file takes the steps by which a client carries an undo out. The CLI of Forgeyard 0.11.0 needs them, and so does
// any CLI until feature version 12 is active. The client waits for the rollouts, but the order is enforced here.

package api

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// requireRestores returns an error unless the restores of all other environments pass a test.
func (u *undoRequest) requireRestores(ctx context.Context, test func(record.Rollout) bool) error {
	for _, b := range u.otherBackups() {
		if _, r, err := u.restoreOf(ctx, b); err != nil {
			return err
		} else if !test(r) {
			return u.tooEarly("the restore of " + b.Environment + " is " + string(r.State))
		}
	}
	return nil
}

func (u *undoRequest) tooEarly(why string) error {
	return model.ErrUndoing.Because("the step %s cannot run, because %s", u.in.Step, why).Hinted("to continue: forgeyard env undo %s", u.place.Name)
}

func isLive(r record.Rollout) bool { return r.State == model.Live }

func (u *undoRequest) close(ctx context.Context) error {
	if p := u.place; p.Settings.Public() && p.Maintenance == nil {
		u.next.Maintenance, u.change.Close = true, true
	}
	u.next.Progress.Closed = true
	return u.requireRestores(ctx, func(r record.Rollout) bool { return r.Document().HasDownloaded() })
}

// allHosts reports whether every host is present, has carried out the live rollout, and passes a test.
func (p place) allHosts(test func(model.HostStatus) bool) bool {
	return !slices.ContainsFunc(p.hostStatuses(nil), func(h model.HostStatus) bool { return !h.Present || !h.Current || !test(h) })
}

func (u *undoRequest) restore(context.Context) error {
	p, progress := u.place, u.next.Progress
	exited := !p.Serves() && len(p.Open()) == 0 && p.allHosts(func(h model.HostStatus) bool { return h.Remains == "" })
	if !progress.Stopped && (!progress.Closed || !exited) {
		return u.tooEarly(p.Name + " has not stopped")
	}
	progress.Stopped = true
	u.change.MarkedUndone = u.next.Undoes
	return nil
}

func (u *undoRequest) start(ctx context.Context) error {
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

func (u *undoRequest) runsOldVersion() bool {
	return u.next.Progress.Start != "" && u.place.Serves() && u.place.Live.Revision.Version == u.next.Version
}

func (u *undoRequest) open(ctx context.Context) error {
	p := u.place
	if !u.runsOldVersion() || !p.allHosts(func(h model.HostStatus) bool { return h.Healthy }) {
		return u.tooEarly(u.next.Version + " is not healthy on every host")
	}
	u.change.New, u.change.Open = nil, u.next.Maintenance
	u.writes = append(u.writes, func(b *pgx.Batch) {
		for _, backup := range u.next.Backups { // Until then the newest snapshot, which a recovery would take, has the undone migration.
			b.Queue(record.RequestBackupSQL, ulid.Make().String(), backup.Environment, model.BackupTask,
				record.CommandRequest{Extra: true}, u.change.By)
		}
	})
	return u.requireRestores(ctx, isLive)
}

// cancelSteps deletes the record. The restores that have not begun to replace their data then revert.
func (u *undoRequest) cancelSteps(ctx context.Context) error {
	u.change.New = nil
	replaced := u.runsOldVersion()
	err := u.requireRestores(ctx, func(r record.Rollout) bool {
		replaced = replaced || isLive(r)
		return r.State.Final() || !u.next.Progress.Stopped
	})
	if u.next.Progress.Stopped && !replaced {
		u.writes = append(u.writes, func(b *pgx.Batch) {
			b.Queue(unmarkSQL, u.place.Name, u.next.Undoes[0], u.next.Undoes)
		})
	}
	return err
}

// unmarkSQL deletes the marks of the versions $3 that were set together with that of version $2 in environment $1.
const unmarkSQL = `
UPDATE forge.environments SET undone = undone - $3::text[]
 WHERE undone->$2::text = (SELECT undone->$2::text FROM forge.environments WHERE name = $1)`
