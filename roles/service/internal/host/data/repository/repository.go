// Package repository opens an environment's restic repository and the store of its WAL, and keeps the record of the
// lineage to which its backups belong. The credentials reach no process of the service.
//
// This file opens them.
package repository

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/masking"
	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/identity"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// Opener opens backup repositories. It is safe for concurrent use.
type Opener struct {
	workspace.Workspace
	// FoundGaps gets the gaps that a catalogue shows in the environment's own WAL. It must be set before the first use.
	FoundGaps func([]restorepoint.Gap)

	observer func(task string) restic.Observer
	locks    eventloop.Locks
	lineage  lineageFile
	bases    atomic.Pointer[knownBases] // what the repository had after this keeper's last base backup, or nil
}

// New returns an Opener. `observer` returns who watches the restic of a task.
func New(w workspace.Workspace, observer func(task string) restic.Observer) *Opener {
	return &Opener{Workspace: w, observer: observer}
}

// Lock takes the lock that every writer to a backup repository must hold. restic.Client relies on this
// Lock to remove the environment's stale restic locks safely.
func (o *Opener) Lock(ctx context.Context) (unlock func(), err error) {
	return o.locks.Lock(ctx, "")
}

// Use opens a restic repository and calls f with it. The output of restic goes to the given writer and to the
// environment's log, with secrets masked. The parameter "name" labels those lines in the environment's log.
func (o *Opener) Use(
	settings wire.Repository, rev model.Revision, name string, log io.Writer, f func(restic.Repository) error,
) error {
	variables, err := o.Variables(settings)
	if err != nil {
		return err
	}
	lines := o.Output.Writer(output.Source(rev.Version, name), new(output.Tail))
	masker := masking.NewMasker(io.MultiWriter(lines, log), variables)
	defer lines.Flush()
	defer masker.Flush()
	repo, err := o.Machine.Repository(restic.Access{
		Address: settings.Repository, Secrets: variables, Of: settings.Of, Origin: settings.Origin, Log: masker,
		InitCommand: "forgeyard env backup " + settings.Of + " --init", Observer: o.observer(name),
	}, o.Folder, process.ImageOf(o.Folder, rev))
	if err == nil {
		err = f(repo)
	}
	if err != nil {
		return maskedError{masker.Hide(err.Error()), err}
	}
	return nil
}

// Variables returns a repository's secrets under restic's names.
func (o *Opener) Variables(settings wire.Repository) (map[string]string, error) {
	variables := map[string]string{}
	for _, secret := range settings.Secrets {
		value, err := o.Files.ReadOr(settings.Of, secret, settings.Values[secret])
		if err != nil {
			return nil, err
		}
		variables[model.ResticVariable(secret)] = value
	}
	return variables, nil
}

type maskedError struct {
	text  string
	cause error
}

func (e maskedError) Error() string { return e.text }
func (e maskedError) Unwrap() error { return e.cause }

// OfRollout opens the backup repository for a rollout that restores or moves data, and passes it to f.
// The context passed to f expires after the backup timeout.
func (o *Opener) OfRollout(
	ctx context.Context, id string, rev model.Revision,
	f func(context.Context, restic.Repository, wire.Repository) error,
) error {
	return o.WithSettings(ctx, id, func(ctx context.Context, settings wire.Repository) error {
		return o.Use(settings, rev, model.BackupTask, io.Discard, func(repo restic.Repository) error {
			return f(ctx, repo, settings)
		})
	})
}

// WithSettings fetches the backup repository's settings for the given restore or move, retrying temporary
// failures. It then calls f with the settings, and with a context that expires after backup.timeout.
func (o *Opener) WithSettings(ctx context.Context, id string, f func(context.Context, wire.Repository) error) error {
	for pause := (backoff.Pause{First: 25 * time.Millisecond, Limit: 2 * time.Second}); ; {
		settings, err := o.Daemon.Repository(ctx, o.Folder.Environment(), id)
		if uplink.IsPermanent(err) {
			return fmt.Errorf("the secrets of the backup cannot be fetched: %w", err)
		}
		if err == nil {
			ctx, cancel := context.WithTimeoutCause(ctx, settings.TimeLimit(), fmt.Errorf("restic has exceeded backup.timeout, %s", settings.TimeLimit()))
			defer cancel()
			return f(ctx, settings)
		}
		if err := pause.Sleep(ctx); err != nil {
			return err
		}
	}
}

// OpenWAL returns the store of an environment's WAL and switches, or nil if its repository has none.
func (o *Opener) OpenWAL(settings wire.Repository) (pglog.Store, error) {
	variables, err := o.Variables(settings)
	if err != nil {
		return nil, err
	}
	return o.Machine.WAL(settings.Repository, variables, settings.Of)
}

// OpenOwnWAL asks a daemon for the secrets of the host's own log, which it stores in a repository.
func (o *Opener) OpenOwnWAL(ctx context.Context, address string) (pglog.Store, error) {
	settings, err := o.Daemon.Log(ctx, o.Folder.Environment())
	if err != nil {
		return nil, fmt.Errorf("the secrets of the backup cannot be fetched: %w", err)
	}
	if settings.Repository != address {
		return nil, errors.New("the repository is being changed")
	}
	return o.OpenWAL(settings)
}

// Download replaces dir with the files of a snapshot.
func (o *Opener) Download(ctx context.Context, repo restic.Repository, snapshot, dir string) error {
	if err := errors.Join(o.Machine.RemoveRestored(ctx, dir), os.MkdirAll(o.Folder.Restoring(), 0o700)); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	o.Loop.Go(func() { o.WatchSpace(ctx, cancel) })
	return repo.Restore(ctx, snapshot, dir)
}

// OpenMarks opens the marks in a repository.
func (o *Opener) OpenMarks(settings wire.Repository) (identity.Marks, error) {
	variables, err := o.Variables(settings)
	if err != nil {
		return nil, err
	}
	return o.Machine.Marks(settings.Repository, variables, settings.Of)
}
