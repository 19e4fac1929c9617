// This file finds the applications whose data an undo or a restore replaces, and checks that they can be closed.

package api

import (
	"context"
	"maps"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/judge"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/lineage"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// usersOf returns the environments that use any of the named ones, apart from those themselves.
func usersOf(all record.Snapshot, names ...string) (users []place) {
	for _, e := range all.Environments {
		used := slices.Collect(maps.Values(e.Settings.Uses))
		if e.Served != nil {
			used = slices.AppendSeq(used, maps.Values(e.Served.Revision.Uses))
		}
		if judge.WrongBackup(e.Settings, e.Settings.Rollout.Backups(), all.Environments) == nil {
			used = append(used, lineage.DataOf(e.EffectiveSettings())...)
		}
		isNamed := func(name string) bool { return slices.Contains(names, name) }
		if !e.Deleted && !e.IsExternal() && !isNamed(e.Name) && slices.ContainsFunc(used, isNamed) {
			users = append(users, place{e, all})
		}
	}
	return users
}

// runs reports whether the environment serves, or is to serve again after its closure.
func (p place) runs() bool { return p.Serves() || p.AwaitsReturn(p.Generation) }

// refuseWhileClosed returns an error if the undo or the restore of another environment has closed this one.
func (p place) refuseWhileClosed(ctx context.Context) error {
	if !p.IsClosedByOther() {
		return nil
	}
	return model.ErrState.Because("%s is closed until the undo or the restore of %s is over",
		nameFor(ctx, p.Name), nameFor(ctx, p.Closure.By)).Hinted("wait for that; see: forgeyard env list")
}

// blocked says why the environment accepts no rollout but a stop, or returns "".
func (p place) blocked(ctx context.Context) string {
	err := p.refuseDuringUndo()
	if err == nil {
		err = p.refuseWhileClosed(ctx)
	}
	if err != nil {
		return access.Advise(err)
	}
	return ""
}

// takesWhileClosed reports whether a closed environment accepts a request. An application's volumes may be restored
// together with its database.
func (p place) takesWhileClosed(r record.Request) bool {
	return r.Action == model.Stop || r.Restore != nil && r.Restore.Action == model.Restore && !p.Closure.IsUndo
}

// checkCanStop returns an error unless the undo or the restore of the environment `by` can stop an application.
func (p place) checkCanStop(ctx context.Context, by string, mayBeAbsent int) error {
	name := nameFor(ctx, p.Name)
	switch r := p.Running; {
	case p.runs() && !access.CallerOf(ctx).MayOn(access.EnvDeploy, p.Name):
		return access.ErrDenied.Because("%s uses that data and must stop, which needs the permission %s for it",
			name, access.EnvDeploy)
	case p.Undo != nil:
		return p.refuseDuringUndo()
	case p.IsClosedByOther() && p.Closure.By != by:
		return p.refuseWhileClosed(ctx)
	case r != nil && r.RequestedBy != record.ByAddress:
		return model.ErrState.Because("%s uses that data, and has a rollout in progress", name).
			Hinted("wait for it, or: forgeyard env abort %s --wait", name)
	case !p.Serves():
		return nil
	}
	if _, absent := p.Place(p.Environment, p.Live.Selector); len(absent) > max(mayBeAbsent, p.Settings.Rollout.Absent) {
		return model.ErrState.Because("%s is absent, so %s may go on writing from there", record.Names(absent), name).
			Hinted("bring it back, or if it is switched off, add --absent %d", len(absent))
	}
	return nil
}

// stopFirst returns the stop of an environment that runs, and cannot refuse only writes. It must be stored before the
// rollouts that it would otherwise overrule.
func (p place) stopFirst() (stop record.Request, needed bool) {
	if !p.Serves() || p.CanCloseWrites() {
		return stop, false
	}
	stop = p.StopForClosure()
	stop.ID = ulid.Make().String()
	return stop, true
}

// takesWrites reports whether the applications can still change the data that a restore replaces. They cannot after the
// loss of its host or disk.
func (p place) takesWrites(t *record.Restore) bool {
	if t.External {
		return !t.IfEmpty
	}
	for host, r := range p.Reports {
		if p.Serves() && p.Host(host).Present && p.Member(p.Host(host)) && r.Serving != "" && r.Refusal == "" {
			return true
		}
	}
	return false
}

// closeForRestore makes a restore close the applications on its data.
func (a API) closeForRestore(ctx context.Context, p place, request *record.Request) error {
	t := request.Restore
	if !p.takesWrites(t) {
		return nil
	}
	all, err := a.read(ctx, "")
	if err != nil {
		return err
	}
	if err := requireReadable(ctx, all, ""); err != nil {
		return err
	}
	closed := usersOf(all, p.Name)
	for _, user := range closed {
		if err := user.checkCanStop(ctx, p.Name, t.Absent); err != nil {
			return err
		}
	}
	// A database runs until the switch, because its applications read their pages from it.
	if !t.External && p.Live.Revision.Service.Protocol != model.ProtocolTCP {
		closed = append(closed, p)
	}
	for _, e := range closed {
		t.Closes = append(t.Closes, e.Name)
		if stop, needed := e.stopFirst(); needed {
			if request.First = append(request.First, stop); e.Name == p.Name {
				t.Live = stop.ID
			}
		}
	}
	return nil
}

// versionFitting returns the version with which an application starts on a snapshot of its own volumes, or "" for the
// one that it has.
func (a API) versionFitting(ctx context.Context, p place, snapshot string) (string, error) {
	if !p.takesWrites(&record.Restore{}) || !slices.Contains(lineage.DataOf(p.EffectiveSettings()), p.Name) {
		return "", nil
	}
	h, err := lineage.Read(a.batch(ctx), p.EffectiveSettings())
	return h.VersionForOwn(snapshot), err
}
