// This file lists the steps of a restore, and has those that lead up to the start of the daemons.

package restore

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/apply"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// remainingSteps lists the steps that follow the phase that the restore has reached.
func (r *Restore) remainingSteps() (steps []operation.Step) {
	if r.opts.Data && r.opts.OnThisServer {
		steps = append(steps, operation.Step{Name: "check-firewall", Do: r.checkFirewall})
	}
	for _, s := range []struct {
		name  operation.Name
		until setup.Phase // until is the first phase in which the step is no longer needed.
		do    func(context.Context) error
	}{
		{"read-store", setup.DaemonsRun, r.store.read},
		{"place-folder", setup.Confirmed, r.commitFolder},
		{"install-patroni", setup.DaemonsRun, r.installPatroni},
		{"restore-data", setup.DaemonsRun, r.restoreData},
		{"allow-log", setup.DaemonsRun, func(ctx context.Context) error { return r.cluster().AllowLog(ctx) }},
		{"set-aside", setup.DaemonsRun, r.setAside},
		{"install-daemons", setup.DaemonsRun, r.installDaemons},
	} {
		needsPatroni := s.name == "install-patroni" || s.name == "allow-log"
		if r.progress.Phase < s.until && (!needsPatroni || r.usesPatroni()) {
			steps = append(steps, operation.Step{Name: s.name, Do: s.do})
		}
	}
	return append(steps, r.laterSteps()...)
}

// laterSteps lists the steps that need the daemons. If one fails, the others still run, because the operator needs
// their results to restart the applications.
func (r *Restore) laterSteps() (steps []operation.Step) {
	add := func(name operation.Name, host string, do func(*running, context.Context) error) {
		steps = append(steps, operation.Step{Name: name, Target: host, OnFailure: operation.Continue, Do: func(ctx context.Context) error {
			err := do(&running{r.fleet, r.machines(), r.source.recovery, &r.progress, &r.outcome, r.opts.OnThisServer}, ctx)
			r.outcome.failed = r.outcome.failed || err != nil
			return err
		}})
	}
	moves := r.progress.Move != nil
	if moves {
		add("allow-changes", "", inSession((*running).allowChanges))
	}
	add("revoke-lost", "", (*running).revokeLost)
	// Iterate in reverse, so that the machines that run services are connected first.
	for _, host := range slices.Backward(r.fleet.Folder.Machines()[len(r.fleet.Folder.Hosts):]) {
		add("connect", host, func(r *running, ctx context.Context) error { return r.connect(ctx, host) })
	}
	for _, host := range slices.Sorted(maps.Keys(r.progress.Replaced)) {
		add("succeed", host, func(r *running, ctx context.Context) error { return r.handOverToSuccessor(ctx, host) })
	}
	if moves { // Take a backup before the applications accept writes. The old server learns from it that it has been replaced.
		add("resume-backups", "", (*running).resumeBackups)
	}
	if r.opts.Data {
		add("revive", "", (*running).revive)
		add("verify", "", inSession((*running).verify))
	}
	add("note-snapshots", "", inSession((*running).noteSnapshots))
	if r.opts.Data {
		add("back-up-data", "", inSession((*running).backUpData))
	}
	if moves {
		add("arrive", "", (*running).arrive)
	} else { // Resume backups last, because they would compete with the restores for CPU time.
		add("resume-backups", "", (*running).resumeBackups)
	}
	add("list-losses", "", (*running).listLosses)
	return steps
}

func (r *Restore) machines() apply.Command {
	return apply.Command{Fleet: r.fleet, Database: r.database, Options: r.opts.Apply, Restoring: r.progress.Ticket}
}

// reach records that the restore has reached a phase.
func (r *Restore) reach(phase setup.Phase) error {
	r.progress.Reach(phase)
	return r.fleet.Folder.Backup().SaveProgress(r.progress)
}

// commitFolder puts the draft in place. It records the progress first, so that the folder never exists without it.
func (r *Restore) commitFolder(context.Context) error {
	if err := r.reach(setup.Confirmed); err != nil {
		return err
	}
	return r.placeFolder()
}

func (r *Restore) installDaemons(ctx context.Context) error {
	if err := r.machines().Apply(ctx, r.fleet.Folder.Hosts); err != nil {
		return err
	}
	return r.reach(setup.DaemonsRun)
}

// restoreData loads the database and copies the artifact store concurrently. The CLI prints only one
// error, so if both fail, it returns the database's error and prints the other as a note.
func (r *Restore) restoreData(ctx context.Context) error {
	copied := tasks.Async(func() error { return r.store.copyStore(ctx) })
	loadErr := r.loadDatabase(ctx)
	copyErr := <-copied
	if loadErr != nil {
		if copyErr != nil && ctx.Err() == nil {
			r.fleet.Note("the artifact store was not copied either: %v", copyErr)
		}
		return loadErr
	}
	if copyErr != nil {
		return copyErr
	}
	r.fleet.Note("the data is restored")
	return nil
}

// placeFolder moves the restored fleet folder from the scratch directory to its final place. If the original folder has
// survived, it is kept, because it may be newer.
func (r *Restore) placeFolder() error {
	aside := r.dir + time.Now().UTC().Format(".before-20060102T150405Z")
	if err := os.Rename(r.dir, aside); err == nil {
		r.fleet.Note("the existing folder was renamed to %s", aside)
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.Rename(r.fleet.Folder.Dir, r.dir); err != nil {
		return err
	}
	if err := atomicfile.SyncDir(filepath.Dir(r.dir)); err != nil {
		return err
	}
	return r.reopen(r.dir)
}

func (r *Restore) setAside(ctx context.Context) error {
	survivors, err := r.oldNodes(ctx, nil)
	if err != nil {
		return err
	}
	for _, host := range survivors {
		if _, err := r.fleet.Change(ctx, host, machine.SetAside, nil); err != nil {
			return err
		}
	}
	return nil
}

func (r *Restore) loadDatabase(ctx context.Context) error {
	if r.progress.Phase >= setup.DataLoaded {
		return nil
	}
	r.fleet.Note("loading the database")
	if err := r.database.Load(ctx, r.opts.Database, r.dir, r.source.snapshot); err != nil {
		return err
	}
	return r.reach(setup.DataLoaded)
}

// oldNodes lists the machines that still have a daemon installed from before the restore. It returns an error
// if such a daemon is running. The argument `former` lists additional machines to check for a running daemon.
func (r *Restore) oldNodes(ctx context.Context, former []string) ([]string, error) {
	facts, err := r.fleet.Observe(ctx, nil)
	if err != nil {
		return nil, err
	}
	return oldNodes(facts, r.fleet.Answering(ctx, former))
}
