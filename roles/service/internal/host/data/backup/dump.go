// This file runs a service's dump command, and keeps it from filling the disk.

package backup

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/internal/pipes"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/units"
)

// watchDumpEvery is how often the free space is measured during a dump, which may write a gigabyte a second.
const watchDumpEvery = 25 * time.Millisecond

// dump runs the service's `dump` command. It fails if the command writes nothing into the folders that are backed up.
// It returns the end of the command's output.
func (b *Backups) dump(ctx context.Context, job tasks.BackupJob, paths []string) (said []string, err error) {
	s := job.Revision.Service
	for _, warning := range pipes.Warnings(s.Backup) {
		_, _ = fmt.Fprintf(job.Log, model.LogWarning+"%s\n", warning)
	}
	before := volumes.TakeInventory(b.Folder, paths)
	var last output.Tail
	if err := b.runDump(ctx, job, paths, &last); err != nil {
		err = errors.Join(err, b.discardDump(context.WithoutCancel(ctx), s))
		return nil, fmt.Errorf("the dump has failed, so nothing was uploaded: %w", err)
	}
	switch after := volumes.TakeInventory(b.Folder, paths); {
	case after.HasNewContent(before):
	case after.Incomplete:
		_, _ = fmt.Fprintln(job.Log, model.LogWarning+
			"the keeper may not look into the volumes, so it cannot tell whether the dump has written anything")
	default:
		return nil, fmt.Errorf("the dump has written nothing new into %s, so nothing was uploaded; "+
			"make backup.dump write to a file there, not to standard output", strings.Join(paths, " or "))
	}
	return last.Lines(), nil
}

func (b *Backups) runDump(ctx context.Context, job tasks.BackupJob, paths []string, last *output.Tail) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	for _, path := range paths { // Each volume may be a disk of its own.
		dir := filepath.Join(string(b.Folder), path)
		if free, err := b.Machine.DiskFree(dir); err == nil {
			b.Loop.Go(func() { b.watchDump(ctx, dir, workspace.SpareOf(free), cancel) })
		}
	}
	argv, env, err := b.dumpCommand(job)
	if err != nil {
		return err
	}
	command := process.Command{
		Purpose: process.Task, Name: job.Task, Argv: argv, Env: env, Until: job.Until, Started: func() {},
		Copy: job.Log, Disposable: job.Revision.Service.Backup.Kind != "",
	}
	switch err := b.Runner.Run(ctx, job.Revision, command, last); {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	default:
		return workspace.WithOutput(err, last)
	}
}

// watchDump cancels a dump once the disk of dir has less than spare bytes free.
func (b *Backups) watchDump(ctx context.Context, dir string, spare int64, cancel context.CancelCauseFunc) {
	for backoff.Sleep(ctx, watchDumpEvery) == nil {
		if free, err := b.Machine.DiskFree(dir); err == nil && free < spare {
			cancel(fmt.Errorf("it was stopped before it filled the disk of %s, which had only %s left; "+
				"make room for the whole dump, which is not compressed", dir, units.Bytes(free)))
		}
	}
}

// discardDump deletes the files of a dump that has failed.
func (b *Backups) discardDump(ctx context.Context, s model.Service) (err error) {
	for _, name := range dumps.Files(s) {
		err = errors.Join(err, b.Machine.RemoveRestored(ctx, b.Folder.Volumes(model.DumpsVolume, name)))
	}
	return err
}

// dumpCommand returns the command that writes a job's dump, and its further variables.
func (b *Backups) dumpCommand(job tasks.BackupJob) (argv []string, env map[string]string, err error) {
	if job.Revision.External == nil {
		return dumps.Dump(job.Revision.Service), nil, nil
	}
	db, err := b.OpenExternal(job.Revision)
	if err != nil {
		return nil, nil, err
	}
	if discarded := job.Repository.Discarded; discarded != nil {
		return db.DumpAside(discarded.Rollout), db.Env(), nil
	}
	return db.Dump(), db.Env(), nil
}
