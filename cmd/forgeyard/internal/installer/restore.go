// This file executes a restore. Each step is idempotent.

package installer

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const beginAgain = "to begin a new restore, use empty machines, and name a new --dir and an empty --database"

// Run restores the fleet. It passes the outcome to the callback `report`, and only then deletes the saved progress.
func (r *Restore) Run(ctx context.Context, report func(Restored) error) error {
	if r.Continues() {
		if err := r.resume(ctx); err != nil {
			return err
		}
	}
	r.outcome = Restored{Snapshot: r.progress.Snapshot, Commands: []string{}, Moved: r.progress.Move != nil && r.progress.Move.Complete}
	others := r.in.Folder.Machines()[len(r.in.Folder.Hosts):]
	failure := r.in.runSteps(ctx, plan.RestoreSteps(r.began, others, r.progress.Replaced, r.progress.Move != nil), r.do)
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case r.progress.Phase() < setup.DaemonsRun:
		return failure
	}
	r.outcome.Finished = failure == nil
	if err := report(r.outcome); err != nil {
		return err
	}
	if failure != nil {
		return failure
	}
	return errors.Join(r.in.Folder.Backup().ForgetLast(), r.in.Folder.Backup().EndRestore())
}

func (r *Restore) do(ctx context.Context, s plan.Step) (err error) {
	switch s.Kind {
	case plan.ReadStore:
		if r.store, err = r.fetchStore(ctx, false); err != nil || r.store == "" || !r.hasBucket() {
			return err
		}
		// Upload the restored artifact store to its bucket before changing anything else. If the upload fails, the old fleet can then keep running.
		return r.fillBucket(ctx, r.store)
	case plan.PlaceFolder:
		if err := r.in.Folder.Backup().SaveProgress(r.progress); err != nil {
			return err
		}
		return r.placeFolder()
	case plan.RestoreData:
		return r.restoreData(ctx)
	case plan.SetAside:
		return r.setAside(ctx)
	case plan.InstallDaemons:
		return r.installDaemons(ctx)
	case plan.AllowChanges:
		if r.progress.Move == nil {
			return nil
		}
		return r.in.withEnvironments(func(s environments) error { return allowChanges(ctx, s.api) })
	case plan.Revive:
		return r.revive(ctx)
	case plan.RevokeLost:
		return r.revokeLost(ctx)
	case plan.Connect:
		return r.connect(ctx, s.Host)
	case plan.Succeed:
		return r.handOverToSuccessor(ctx, s.Host)
	case plan.ListLosses:
		return r.listLosses(ctx, &r.outcome)
	case plan.ResumeBackups:
		return r.resumeBackups(ctx)
	}
	return fmt.Errorf("unknown step: %s", s)
}

// restoreData loads the database and copies the artifact store concurrently. The CLI prints only one
// error, so if both fail, it returns the database's error and prints the other as a note.
func (r *Restore) restoreData(ctx context.Context) error {
	copied := tasks.Async(func() error { return r.copyStore(ctx, r.store) })
	loadErr := r.loadDatabase(ctx)
	copyErr := <-copied
	if loadErr != nil {
		if copyErr != nil && ctx.Err() == nil {
			r.in.Note("the artifact store was not copied either: %v", copyErr)
		}
		return loadErr
	}
	if copyErr != nil {
		return copyErr
	}
	r.in.Note("the data is restored")
	return nil
}

// resume picks up a restore that an earlier command has begun.
func (r *Restore) resume(ctx context.Context) error {
	id := r.progress.Snapshot.ID
	sameSnapshot := strings.HasPrefix(id, r.opts.Snapshot) || strings.HasPrefix(r.opts.Snapshot, id)
	sameMachines := len(r.opts.Replace) == 0 || maps.Equal(r.opts.Replace, r.progress.Replaced)
	if !r.opts.Recovery.Holds(r.dir) || !sameSnapshot || !sameMachines {
		return plan.ErrRestore.Because("%s has an unfinished restore of the snapshot %s; that restore began with other arguments", r.dir, id).
			Hinted("repeat the command with the original arguments; " + beginAgain)
	}
	r.in.Note("continuing the restore of the snapshot %s", id)
	if err := r.reopen(r.dir); err != nil {
		return err
	}
	// Take the password from the saved recovery file. The interrupted restore has already determined which
	// of two passwords opens the backup repository.
	if saved, err := setup.ReadRecovery(r.in.Folder.Backup().RecoveryFile()); err == nil && saved.Password() == r.opts.OtherPassword {
		r.opts.Recovery = r.opts.Recovery.WithPassword(saved.Password())
	}
	if r.began == setup.DaemonsRun {
		if _, err := call(ctx, r.in, r.in.Folder.Hosts, API.Versions); err != nil {
			return plan.ErrRestore.Wrap(err, "the daemons of the unfinished restore do not answer").Hinted("start them; " + beginAgain)
		}
		return nil
	}
	if _, err := r.oldNodes(ctx, slices.Collect(maps.Keys(r.progress.Replaced))); err != nil {
		return err
	}
	if err := r.in.Database.Redirect(ctx, r.opts.Database, r.dir, r.acceptAgain); err != nil {
		return err
	}
	if err := r.reopen(r.dir); err != nil {
		return err
	}
	if err := r.fetch(ctx, id); err != nil {
		return err
	}
	if newer := r.snapshot.Newer; newer != "" {
		r.in.Note("warning: the newer snapshot %s exists, and the changes made since %s will be lost; %s", newer, id, beginAgain)
	}
	_, err := r.moveStore(ctx)
	return err
}

func (r *Restore) acceptAgain(db setup.Target) error {
	if err := plan.CheckDatabaseAgain(r.progress, db, filepath.Join(r.dir, "postgres")); err != nil || r.began >= setup.DataLoaded {
		return err
	}
	r.progress.Database = db.String()
	return r.in.Folder.Backup().SaveProgress(r.progress)
}

// placeFolder moves the restored fleet folder from the scratch directory to its final place. If the original folder has
// survived, it is kept, because it may be newer.
func (r *Restore) placeFolder() error {
	aside := r.dir + time.Now().UTC().Format(".before-20060102T150405Z")
	if err := os.Rename(r.dir, aside); err == nil {
		r.in.Note("the existing folder was renamed to %s", aside)
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.Rename(r.in.Folder.Dir, r.dir); err != nil {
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
		if _, err := r.in.change(ctx, host, machine.SetAside, nil); err != nil {
			return err
		}
	}
	return nil
}

func (r *Restore) installDaemons(ctx context.Context) error {
	first := r.in
	first.restoring = r.progress.Ticket
	if err := first.Apply(ctx, first.Folder.Hosts); err != nil {
		return err
	}
	r.progress.Ticket = nil
	return r.in.Folder.Backup().SaveProgress(r.progress)
}

func (r *Restore) loadDatabase(ctx context.Context) error {
	if r.progress.Phase() >= setup.DataLoaded {
		return nil
	}
	r.in.Note("loading the database")
	if err := r.in.Database.Load(ctx, r.opts.Database, r.dir, r.snapshot); err != nil {
		return err
	}
	r.progress.Loaded = true
	return r.in.Folder.Backup().SaveProgress(r.progress)
}

// copyStore transfers the artifact store's files to the first daemon's machine. If that is the local machine, it avoids making a second copy.
func (r *Restore) copyStore(ctx context.Context, from string) error {
	host, store := r.in.Folder.Hosts[0], r.in.Folder.Store()
	switch {
	case from == "", r.hasBucket():
		return nil
	case store == "":
		return plan.ErrRestore.Because("the snapshot has an artifact store, but settings.ron names no directory for it").
			Hinted("set cas.url, and repeat the command")
	}
	proof, err := os.CreateTemp(r.scratch.Name(), "proof-")
	if err != nil {
		return err
	}
	if err := proof.Close(); err != nil {
		return err
	}
	if out, err := r.in.change(ctx, host, machine.Store, nil, store, from, proof.Name()); err != nil || !strings.Contains(out, "elsewhere") {
		return err
	}
	archive, packing := io.Pipe()
	packed := tasks.Async(func() error {
		defer packing.Close()
		return packStore(packing, from)
	})
	_, err = r.in.change(ctx, host, machine.Store, archive, store)
	_ = archive.Close() // The error is ignored, because this Close never fails.
	if unpacked := <-packed; unpacked != nil && !errors.Is(unpacked, io.ErrClosedPipe) {
		return unpacked
	}
	return err
}

// packStore writes the artifact store in dir as a tar archive. The store's marker file comes last, so
// that store.sh can tell that the archive is complete.
func packStore(w io.Writer, dir string) error {
	last := dir + "-marker"
	if err := os.MkdirAll(last, 0o700); err != nil {
		return err
	}
	if err := os.Rename(filepath.Join(dir, "cluster"), filepath.Join(last, "cluster")); err != nil {
		return err
	}
	archive := tar.NewWriter(w)
	for _, part := range []string{dir, last} {
		if err := archive.AddFS(os.DirFS(part)); err != nil {
			return err
		}
	}
	return archive.Close()
}

// oldNodes lists the machines that still have a daemon installed from before the restore. It returns an error
// if such a daemon is running. The argument `former` lists additional machines to check for a running daemon.
func (r *Restore) oldNodes(ctx context.Context, former []string) ([]string, error) {
	facts, err := observer{r.in}.facts(ctx, nil)
	if err != nil {
		return nil, err
	}
	return plan.OldNodes(facts, observer{r.in}.answering(ctx, former))
}

// revokeLost revokes the certificates of the lost machines.
func (r *Restore) revokeLost(ctx context.Context) error {
	for _, request := range r.progress.Revocations {
		err := poll(ctx, spareWithin, func() (bool, error) {
			_, err := call1(ctx, r.in, API.Revoke, request)
			return false, err
		})
		if err != nil {
			return plan.ErrRestore.Wrap(err, "the old certificate of the %s was not revoked", request.Holder)
		}
	}
	return nil
}

// connect runs Apply for a machine that has no daemon, to connect it to the restored fleet. It skips a machine that does not answer.
func (r *Restore) connect(ctx context.Context, host string) error {
	if _, err := r.in.Machines.Inspect(ctx, host, nil); err != nil {
		r.outcome.Notes = append(r.outcome.Notes,
			fmt.Sprintf("%s does not answer; when it does, run forgeyard fleet apply, or else: forgeyard fleet remove %[1]s --lost", host))
		return nil
	}
	if err := r.in.Apply(ctx, []string{host}); err != nil {
		r.outcome.Notes = append(r.outcome.Notes, fmt.Sprintf("%s is not connected: %v", host, err))
		return errHost.Because("%s is not connected", host).Hinted("fix it, or take it out with forgeyard fleet remove; then repeat the command")
	}
	return nil
}

// handOverToSuccessor copies the labels of a replaced host to its replacement, and removes the replaced machine from the fleet's lists.
func (r *Restore) handOverToSuccessor(ctx context.Context, host string) error {
	former, name := r.formerName(host), r.progress.Replaced[host]
	if former == r.in.Folder.NameOf(name) { // There is nothing to hand over if the machine has returned to its original address, and so has the same name.
		return nil
	}
	old, err := r.in.link(ctx, setup.Label(former))
	if name != "" && len(old.Labels) > 0 {
		if _, err := Label(ctx, r.in, []string{name}, old.Labels); err != nil { // Ignore Label's notes, because listLosses prints the same ones.
			return err
		}
	}
	if err != nil {
		return plan.ErrRestore.Wrap(err, "%s did not get the labels of %s", name, host)
	}
	for _, role := range setup.Roles() {
		if err := (roster{r.in}).unlist(ctx, former, role); err != nil {
			r.outcome.Notes = append(r.outcome.Notes, err.Error())
		}
	}
	return nil
}

func (r *Restore) resumeBackups(ctx context.Context) error {
	backups := Backups{Installer: r.in, Overwrite: true}
	state, err := backups.State(ctx)
	if err == nil {
		_, err = backups.SetUp(ctx, r.opts.Recovery, state.KeepAll)
	}
	if err != nil {
		return errBackup.Because("the fleet runs, but does not back itself up yet: %v", err).Hinted("fix the cause, and repeat forgeyard fleet restore")
	}
	return nil
}
