// This file opens the restic repository for backups. Its credentials reach no process of the service.

package data

import (
	"context"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/masking"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/sqlite"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// repositories opens backup repositories. It is safe for concurrent use.
type repositories struct {
	Config
	locks     eventloop.Locks
	history   historyFile
	scratchMu sync.Mutex // held while the scratch folder is used or deleted
	// last is the result of the last restore that has reached the step Ready, or nil.
	last atomic.Pointer[Replacement]
	// nextCarry is what the switch of that restore must wait for, or nil.
	nextCarry atomic.Pointer[carry]
	// choice is what the last restore has chosen, or nil.
	choice atomic.Pointer[choice]
	// digests is sqlite.Report.Digests of the last backup, or nil.
	digests atomic.Pointer[sqlite.List]
	// bases is what the repository had after this keeper's last base, or nil.
	bases atomic.Pointer[knownBases]
	log   *follower // nil in a scratch folder
	// observer returns who watches the restic of a task. It is nil in a scratch folder.
	observer func(task string) restic.Observer
}

// lock takes the lock that every writer to a backup repository must hold. restic.Client relies on this
// lock to remove the environment's stale restic locks safely.
func (r *repositories) lock(ctx context.Context) (unlock func(), err error) {
	return r.locks.Lock(ctx, "")
}

// use opens a restic repository and calls f with it. The output of restic goes to the given writer and to the
// environment's log, with secrets masked. The parameter "name" labels those lines in the environment's log.
func (r *repositories) use(settings wire.Repository, rev model.Revision, name string, log io.Writer, f func(restic.Repository) error) error {
	variables, err := r.variables(settings)
	if err != nil {
		return err
	}
	lines := r.Output.Writer(output.Source(rev.Version, name), new(output.Tail))
	masker := masking.NewMasker(io.MultiWriter(lines, log), variables)
	defer lines.Flush()
	defer masker.Flush()
	var observer restic.Observer
	if r.observer != nil {
		observer = r.observer(name)
	}
	repository, err := r.Machine.Repository(restic.Access{
		Address: settings.Repository, Secrets: variables, Of: settings.Of, Origin: settings.Origin, Log: masker,
		InitCommand: "forgeyard env backup " + settings.Of + " --init", Observer: observer,
	}, r.Folder, process.ImageOf(r.Folder, rev))
	if err == nil {
		err = f(repository)
	}
	if err != nil {
		return maskedError{masker.Hide(err.Error()), err}
	}
	return nil
}

// variables returns a repository's secrets under restic's names.
func (r *repositories) variables(settings wire.Repository) (map[string]string, error) {
	variables := map[string]string{}
	for _, secret := range settings.Secrets {
		value, err := r.Files.ReadOr(settings.Of, secret, settings.Values[secret])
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

// ofRollout opens the backup repository for a rollout that restores or moves data, and passes it to f.
// The context passed to f expires after the backup timeout.
func (r *repositories) ofRollout(ctx context.Context, id string, rev model.Revision, f func(context.Context, restic.Repository, wire.Repository) error) error {
	return r.withSettings(ctx, id, func(ctx context.Context, settings wire.Repository) error {
		return r.use(settings, rev, model.BackupTask, io.Discard, func(repository restic.Repository) error { return f(ctx, repository, settings) })
	})
}

// withSettings fetches the backup repository's settings for the given restore or move, retrying temporary
// failures. It then calls f with the settings, and with a context that expires after backup.timeout.
func (r *repositories) withSettings(ctx context.Context, id string, f func(context.Context, wire.Repository) error) error {
	for pause := (backoff.Pause{First: 25 * time.Millisecond, Limit: 2 * time.Second}); ; {
		settings, err := r.Daemon.Repository(ctx, r.Folder.Environment(), id)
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
