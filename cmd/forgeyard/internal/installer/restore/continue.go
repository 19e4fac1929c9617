// This file continues a restore that an earlier command has begun.

package restore

import (
	"context"
	"maps"
	"path/filepath"
	"slices"
	"strings"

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
}

func (r *Restore) continuing() operation.Operation[attempt, []string] {
	return operation.Operation[attempt, []string]{
		Observe: r.observeAttempt, Plan: mayContinue,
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

func (r *Restore) observeAttempt(context.Context) (attempt, error) {
	a := attempt{Dir: r.dir, Progress: r.progress, Options: r.opts, SameFleet: r.source.recovery.Holds(r.dir)}
	if !a.SameFleet {
		return a, nil
	}
	// Take the password from the saved recovery file. The interrupted restore has already determined which
	// of two passwords opens the backup repository.
	if saved, err := setup.ReadRecovery(r.fleet.Folder.Backup().RecoveryFile()); err == nil && saved.Password() == r.source.otherPassword {
		r.source.recovery = r.source.recovery.WithPassword(saved.Password())
	}
	return a, r.reopen(r.dir)
}

// mayContinue decides whether an unfinished restore may continue, and returns what the operator is told.
func mayContinue(a attempt) (notes []string, _ error) {
	id := a.Progress.Snapshot.ID
	sameSnapshot := strings.HasPrefix(id, a.Options.Snapshot) || strings.HasPrefix(a.Options.Snapshot, id)
	sameMachines := len(a.Options.Replace) == 0 || maps.Equal(a.Options.Replace, a.Progress.Replaced)
	if !a.SameFleet || !sameSnapshot || !sameMachines {
		return nil, errRestore.Because("%s has an unfinished restore of the snapshot %s; that restore began with other arguments", a.Dir, id).
			Hinted("repeat the command with the original arguments; " + beginAgain)
	}
	return []string{"continuing the restore of the snapshot " + id}, nil
}

// reconnect checks that the restored daemons answer. If they have not started yet, it reads the snapshot again,
// and points the folder at the database and the store that this command names.
func (r *Restore) reconnect(ctx context.Context) error {
	id := r.progress.Snapshot.ID
	if r.progress.Phase >= setup.DaemonsRun {
		if _, err := installer.Call(ctx, r.fleet, r.fleet.Folder.Hosts, installer.API.Versions); err != nil {
			return errRestore.Wrap(err, "the daemons of the unfinished restore do not answer").Hinted("start them; " + beginAgain)
		}
		return nil
	}
	if _, err := r.oldNodes(ctx, slices.Collect(maps.Keys(r.progress.Replaced))); err != nil {
		return err
	}
	if err := r.database.Redirect(ctx, r.opts.Database, r.dir, r.acceptAgain); err != nil {
		return err
	}
	if err := r.reopen(r.dir); err != nil {
		return err
	}
	if err := r.source.fetch(ctx, id); err != nil {
		return err
	}
	if newer := r.source.snapshot.Newer; newer != "" {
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
