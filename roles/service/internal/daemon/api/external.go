// This file checks the requests that concern a database elsewhere.

package api

import (
	"context"
	"reflect"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// checkExternal keeps a file from replacing a server by a database elsewhere, or the reverse. Either would leave the
// data behind, and an older copy of the file could do it unasked.
func (a API) checkExternal(ctx context.Context, next model.Settings, old place, options settingsOptions) error {
	if reflect.DeepEqual(next.External, old.Settings.External) {
		return nil
	}
	hasRun := old.Served != nil && old.Served.Ordinal > old.Since || len(old.Open()) > 0
	switch {
	case !access.CallerOf(ctx).MayOn(access.EnvExec, next.Name):
		return access.ErrDenied.Because("changing the setting `external` also needs the permission %s for %s",
			access.EnvExec, next.Name)
	case hasRun && next.External == nil:
		return model.ErrExternal.Because("%s is an external database, and these settings lack external", next.Name).
			Hinted("nothing was changed; give a server of your own another name, or take external from: "+
				"forgeyard env settings %s", next.Name)
	case hasRun && !old.IsExternal() && options.replicated:
		return a.checkReplicated(ctx, next, old, options.dryRun)
	case hasRun && !old.IsExternal():
		return model.ErrExternal.Because("%s runs a service, whose data external would leave behind", next.Name).
			Hinted("nothing was changed; give the external database another name, or move the data with: "+
				"forgeyard env replicate %s", next.Name)
	}
	return nil
}

// checkReplicated returns an error unless a server can become a database elsewhere, and has taken its last write.
func (a API) checkReplicated(ctx context.Context, next model.Settings, old place, dryRun bool) error {
	switch {
	case len(old.Open()) > 0 || old.Served == nil:
		return model.ErrState.Because("%s has a rollout in progress", old.Name).
			Hinted("nothing was changed; see: forgeyard env status %s", old.Name)
	case old.Serves() && !dryRun:
		return model.ErrExternal.Because("%s still runs, so the copy may lack its newest rows", old.Name).
			Hinted("nothing was changed; move it with: forgeyard env replicate %s", old.Name)
	}
	if err := old.refuseHold(); err != nil {
		return err
	}
	revision, err := a.Releases.Revision(ctx, next, old.Served.Revision.Version)
	if err != nil {
		return err
	}
	present, _ := old.Select(next.Hosts)
	if lack := old.Incapable(present, wire.Needs(revision)); lack != "" {
		return model.ErrState.Because("%s", lack).Hinted("nothing was changed")
	}
	return nil
}

// refuseHomeOfExternal returns an error if the environment is a database elsewhere, which no host holds.
func (p place) refuseHomeOfExternal() error {
	if !p.IsExternal() {
		return nil
	}
	return model.ErrExternal.Because("%s is an external database, so no host holds its data", p.Name).
		Hinted("nothing was changed; any of its hosts backs it up and restores it")
}

// completeExternalRestore checks the restore of a database elsewhere, and fills in how it is carried out.
func (a API) completeExternalRestore(p place, version string, t *record.Restore) error {
	switch {
	case t.To != "" || t.Action == model.Move:
		return p.refuseHomeOfExternal()
	case !p.Serves():
		return model.ErrState.Because("%s is not started, so no host can reach its database", p.Name).
			Hinted("start it first: forgeyard env deploy %s --wait", p.Name)
	case version != "" && version != p.Live.Revision.Version:
		return model.ErrExternal.Because("%s restores with the programs of its live version", p.Name).
			Hinted("deploy the other one first: forgeyard env deploy %s %s --wait", p.Name, version)
	case p.Settings.Backup == nil:
		return errNoBackup(p.Name)
	}
	t.External, t.LoadsAhead = true, true
	// A fleet that has just been recovered adds nothing to the repository; see backsUpOn.
	t.BacksUp = t.BacksUp && !t.IfEmpty && p.NewestBackup() != nil && p.LastBackup.Generation == p.Generation
	t.SavesDiscarded = t.BacksUp
	if obstacle := p.RestoreObstacle(p.Environment, *t, p.Live.Selector, wire.Needs(p.Live.Revision)); obstacle != "" {
		return model.ErrState.Because("%s", obstacle).Hinted("nothing was changed; see: forgeyard host list")
	}
	return nil
}
