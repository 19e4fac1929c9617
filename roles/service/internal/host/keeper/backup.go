// The tasks that run restic, and stopping the service for the time of a copy.

package keeper

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// backups implements tasks.Backups. Run is safe for concurrent use, and the other methods belong to the loop.
type backups struct {
	loop         *eventloop.Loop
	runner       *process.Runner
	repositories *repositories

	pause *pause
}

// pause is a backup's request to stop the service. It is not stored, so the service starts again even if the keeper dies.
type pause struct {
	cancel  context.CancelCauseFunc // ends the backup
	granted chan struct{}           // closed once no process of the service is left
	began   time.Time               // when the service was told to stop
	halts   bool
	idle    bool
}

// backupPaths returns the folders of a snapshot, relative to the environment's folder.
func backupPaths(volumes []string, data bool) (paths []string) {
	for _, name := range volumes {
		paths = append(paths, path.Join(folder.VolumesName, name))
	}
	if data {
		paths = append(paths, folder.DataName)
	}
	return paths
}

// Run runs one of the tasks of model.Backup.
func (b *backups) Run(ctx context.Context, job tasks.BackupJob) (result *wire.BackupResult, err error) {
	unlock, err := b.repositories.lock(ctx)
	if err != nil {
		return nil, err
	}
	defer unlock()
	err = b.repositories.use(job.Repository, job.Revision, job.Task, job.Log, func(repository restic.Repository) error {
		switch job.Task {
		case model.BackupInitTask:
			return repository.Init(ctx)
		case model.BackupCheckTask:
			return repository.Check(ctx)
		}
		taken, err := b.take(ctx, repository, job)
		if err != nil {
			return err
		}
		kept, err := repository.Retain(ctx, job.Repository.Keep)
		result = &wire.BackupResult{Repository: job.Repository.Repository, Taken: taken, Snapshots: kept[:min(len(kept), wire.MaxSnapshots)]}
		if err != nil {
			return fmt.Errorf("the snapshot %s is complete, but old ones could not be deleted: %w", taken.ID, err)
		}
		return nil
	})
	return result, err
}

// take makes the files consistent, as service.yaml says, and copies them.
func (b *backups) take(ctx context.Context, repository restic.Repository, job tasks.BackupJob) (model.Snapshot, error) {
	s := job.Revision.Service
	steps, contents := s.Backup, restic.Contents{Version: job.Revision.Version, Paths: backupPaths(s.VolumeNames(), true)}
	switch {
	case job.Stopped && len(steps.Dump) > 0: // no server could answer the dump, but its files are at rest
		contents.Paths, steps = backupPaths(volumes.Names(b.runner.Folder), true), model.BackupSteps{}
	case len(steps.Volumes) > 0:
		contents.Paths, contents.Dump = backupPaths(steps.Volumes, false), len(steps.Load) > 0
	}
	if err := s.CheckCopyIsSafe(); err != nil && !job.Stopped {
		return model.Snapshot{}, err
	}
	if len(steps.Dump) > 0 {
		dump := process.Command{Purpose: process.Task, Name: job.Task, Argv: steps.Dump, Until: job.Until, Started: func() {}, Copy: job.Log}
		if err := b.runner.Run(ctx, job.Revision, dump, new(output.Tail)); err != nil {
			return model.Snapshot{}, fmt.Errorf("the dump has failed, so nothing was uploaded: %w", err)
		}
	}
	if !steps.Stop && !job.Stopped {
		return repository.Backup(ctx, contents)
	}
	if _, err := repository.List(ctx); err != nil { // do not stop a service for a copy that cannot work
		return model.Snapshot{}, err
	}
	ctx, resume, err := b.stopService(ctx, job.Log)
	defer resume()
	if err != nil {
		return model.Snapshot{}, err
	}
	return repository.Backup(ctx, contents)
}

// stopService returns once no process of the service is left. The context ends if a rollout needs the service sooner than
// resume is called.
func (b *backups) stopService(ctx context.Context, log io.Writer) (_ context.Context, resume func(), err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	p := &pause{cancel: cancel, granted: make(chan struct{})}
	b.loop.Post(func() { b.pause = p })
	resume = func() {
		cancel(nil)
		b.loop.Post(func() { b.pause = nil })
		select {
		case <-p.granted:
			_, _ = fmt.Fprintf(log, "the service was stopped for %s\n", time.Since(p.began).Round(time.Millisecond))
		default:
		}
	}
	select {
	case <-p.granted:
	case <-ctx.Done():
	}
	return ctx, resume, context.Cause(ctx)
}

// advance grants a pause. changing says that a rollout or its watch needs the service, writing that a task or a command
// may be writing to the volumes, and idle that no process of the service is left.
func (b *backups) advance(changing, writing, idle bool) {
	switch p := b.pause; {
	case p == nil:
	case changing && p.halts:
		p.cancel(errors.New("a rollout needed the service, which was stopped for the copy"))
	case changing, writing:
	case !p.halts:
		p.halts, p.began = true, time.Now()
		b.loop.Again()
	case idle && !p.idle:
		p.idle = true
		close(p.granted)
	}
}

// halts reports whether nothing may run. That lasts until restic has ended, so a snapshot never has files of a running service.
func (b *backups) halts() bool { return b.pause != nil && b.pause.halts }

// report keeps a service that is stopped for a backup from looking like one that has failed.
func (b *backups) report(r *wire.Report, base *wire.Instance) {
	if b.halts() && base != nil {
		r.Serving, r.Revision, r.Version = base.ID, base.Revision.ID, base.Revision.Version
		r.Warning = cmp.Or(r.Warning, "it is stopped for a backup")
	}
}
