// This file continues a restore that an earlier command has begun.

package restore

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

const beginAgain = "to begin a new restore, use empty machines, and name a new --dir and an empty --database"

// attempt holds the facts about an unfinished restore.
type attempt struct {
	Dir       string
	Progress  setup.Progress
	Options   Options
	SameFleet bool // SameFleet reports whether the folder belongs to the fleet of the recovery file.

	Later   *model.FleetSnapshot // Later is the newest snapshot that the old fleet has taken after the one being restored.
	NoLater error                // NoLater says why Later is unknown.
}

// namesOwnSnapshot reports whether the operator has named the snapshot with which the restore began.
func (a attempt) namesOwnSnapshot() bool {
	id, named := a.Progress.Snapshot.ID, a.Options.Snapshot
	return named != "" && (strings.HasPrefix(id, named) || strings.HasPrefix(named, id))
}

// startsOver returns the snapshot from which the restore begins again, if it does. Without another
// snapshot to go to, --start-over continues, so repeating that command discards nothing a second time.
func (a attempt) startsOver() (snapshot string, ok bool) {
	abandoned := a.Progress.Phase == setup.Abandoned
	switch {
	case !a.SameFleet, !abandoned && (!a.Options.StartOver || a.namesOwnSnapshot()):
		return "", false
	case a.Options.Snapshot != "":
		return a.Options.Snapshot, true
	case a.Later != nil:
		return a.Later.ID, true
	}
	return "", abandoned
}

func (r *Restore) continuing(a attempt) operation.Operation[attempt, []string] {
	return operation.Operation[attempt, []string]{
		Observe: func(context.Context) (attempt, error) { return a, nil },
		Plan:    mayContinue,
		Show: func(notes []string) error {
			for _, note := range notes {
				r.fleet.Note("%s", note)
			}
			return nil
		},
		Steps: func([]string) []operation.Step {
			return append([]operation.Step{{Name: "reconnect", Do: r.reconnect}}, r.remainingSteps()...)
		},
		Note: r.fleet.Note,
	}
}

func (r *Restore) observeAttempt(ctx context.Context) (attempt, error) {
	a := attempt{Dir: r.dir, Progress: r.progress, Options: r.opts, SameFleet: r.source.recovery.Holds(r.dir)}
	if !a.SameFleet {
		return a, nil
	}
	// Take the password from the saved recovery file. The interrupted restore has already determined which
	// of two passwords opens the backup repository.
	if saved, err := setup.ReadRecovery(r.fleet.Folder.Backup().RecoveryFile()); err == nil && saved.Password() == r.source.otherPassword {
		r.source.recovery = r.source.recovery.WithPassword(saved.Password())
	}
	a.Later, a.NoLater = r.source.later(ctx, r.progress)
	r.outcome.outdated = a.Later != nil || a.NoLater != nil
	return a, r.reopen(r.dir)
}

// mayContinue decides whether an unfinished restore may continue, and returns what the operator is told.
func mayContinue(a attempt) (notes []string, _ error) {
	id := a.Progress.Snapshot.ID
	sameSnapshot := a.Options.Snapshot == "" || a.namesOwnSnapshot()
	sameMachines := len(a.Options.Replace) == 0 || maps.Equal(a.Options.Replace, a.Progress.Replaced)
	if !a.SameFleet || !sameSnapshot || !sameMachines {
		return nil, errRestore.Because("%s has an unfinished restore of the snapshot %s; that restore began with other arguments", a.Dir, id).
			Hinted("repeat the command with the original arguments, or add --start-over for another snapshot; " + beginAgain)
	}
	notes = []string{"continuing the restore of the snapshot " + id}
	switch own := taken(a.Progress.Snapshot); {
	case a.Later != nil && a.namesOwnSnapshot():
		notes = append(notes, outdatedWarning(a.Progress.Snapshot, *a.Later))
	case a.Later != nil:
		return nil, errRestore.Because("this restore began with the snapshot %s, but the old fleet has run since, and has taken the snapshot %s; "+
			"nothing was changed", own, taken(*a.Later)).
			Hinted("to restore the newer snapshot, repeat the command with --start-over. "+
				"Only if the old fleet's later writes are worthless, continue with --snapshot %s", id)
	case a.NoLater != nil && !a.namesOwnSnapshot():
		return nil, errRestore.Because("cannot tell whether the old fleet has run since the snapshot %s; nothing was changed: %v", own, a.NoLater).
			Hinted("fix the cause, and repeat the command. If the old fleet has run, add --start-over, and name its last snapshot with --snapshot. "+
				"If it has not, continue with --snapshot %s", id)
	}
	return notes, nil
}

func outdatedWarning(own, later model.FleetSnapshot) string {
	return fmt.Sprintf("warning: the old fleet has run until its snapshot %s, so what it wrote after the snapshot %s may be lost", taken(later), taken(own))
}

// reconnect checks that the restored daemons answer. If they have not started yet, it reads the snapshot again,
// and points the folder at the database and the store that this command names.
func (r *Restore) reconnect(ctx context.Context) error {
	id := r.progress.Snapshot.ID
	if r.progress.Phase >= setup.DaemonsRun {
		if _, err := installer.Call(ctx, r.fleet, r.fleet.Folder.Hosts, installer.API.Versions); err != nil {
			return errRestore.Wrap(err, "the daemons of the unfinished restore do not answer").Hinted("start them; " + beginAgain)
		}
		return r.reach(setup.DaemonsRun) // The later steps run again, so they no longer count as done.
	}
	if _, err := r.oldNodes(ctx, slices.Collect(maps.Keys(r.progress.Replaced))); err != nil {
		return err
	}
	switch hasURL := r.opts.Database.Admin+r.opts.Database.Owner != ""; {
	case r.usesPatroni(): // A later step does this, once Patroni runs.
	case !hasURL:
		return setup.ErrNoDatabase
	default:
		if err := r.database.Redirect(ctx, r.opts.Database, r.dir, r.acceptAgain); err != nil {
			return err
		}
	}
	if err := r.reopen(r.dir); err != nil {
		return err
	}
	if err := r.source.fetch(ctx, id); err != nil {
		return err
	}
	if newer := r.source.snapshot.Newer; newer != "" && !r.outcome.outdated {
		r.fleet.Note("warning: the newer snapshot %s exists, and the changes made since %s will be lost; %s", newer, id, beginAgain)
	}
	_, err := r.store.moveStore(ctx)
	return err
}

func (r *Restore) acceptAgain(db setup.Target) error {
	if err := checkDatabaseAgain(r.progress, db, filepath.Join(r.dir, "postgres")); err != nil || r.progress.Phase >= setup.DataLoaded {
		return err
	}
	r.progress.Database = db.String()
	return r.fleet.Folder.Backup().SaveProgress(r.progress)
}
