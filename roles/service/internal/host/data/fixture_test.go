// This file provides the test fixture: a Guard with real folders and a simulated backup repository, driven by a loop that stands in for the keeper's.

package data

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restic/restictest"
	"github.com/forgeyard/forgeyard/roles/service/internal/home"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/guard"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/identity"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/restore"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/journal"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/secrets"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/sqlite"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

type fixture struct {
	*Data
	t        *testing.T
	dir      folder.Folder
	loop     *eventloop.Loop
	cfg      workspace.Workspace
	facts    guard.Facts
	prepared *restore.Replacement
	effects  guard.Effects
	settings wire.Repository

	room   sync.Mutex // guards free and memory, which a drill watches from its own goroutine
	free   int64
	memory process.Memory

	killed   string
	onDump   func() error
	script   func(context.Context, *output.Tail) error // if set, takes the place of onDump
	onBackup func(restic.Contents) error
	copies   []string // for each restic backup, what it was asked to copy and what was running at the time
}

// withHome runs a test on a home host that is serving. Its volume, named "rows", has one file.
func withHome(t *testing.T, steps model.BackupSteps, test func(*testing.T, *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{t: t, dir: folder.Folder(filepath.Join(t.TempDir(), "db/production")), loop: eventloop.New(t.Context()), free: 1 << 40}
		f.memory.Available = 1 << 40
		f.onBackup = func(restic.Contents) error { return nil }
		service := model.Service{Volumes: map[string]string{"rows": "rows", "dumps": "dumps"}, Backup: steps}
		f.facts.Base = &wire.Instance{ID: "base", Revision: model.Revision{ID: "1", Version: "1", Service: service}}
		f.settings = wire.Repository{
			Backup: model.Backup{Repository: "rest:" + t.TempDir(), Secrets: []string{"RESTIC_PASSWORD"}, Keep: model.Keep{Last: 1}},
			Of:     "db/production", Values: map[string]string{"RESTIC_PASSWORD": "only-for-restic"},
		}
		require.NoError(t, errors.Join(os.MkdirAll(f.dir.Data(), 0o700), os.MkdirAll(f.dir.Volumes("rows"), 0o700), os.Mkdir(f.dir.Volumes("dumps"), 0o700)))
		f.write("rows/table", "many rows")
		log := output.NewLog(f.dir.Output(), output.Limits{DiskFree: func(string) (int64, error) { return 1 << 40, nil }})
		t.Cleanup(func() { f.loop.Wait(); log.Close() })
		f.cfg = workspace.Workspace{
			Folder: f.dir, Loop: f.loop, Machine: f, Daemon: daemon{fixture: f}, Runner: f,
			Files: secrets.Files(t.TempDir()), Output: log,
			Logger: slog.New(slog.DiscardHandler), Save: func() error { return nil },
		}
		f.Data = New(f.cfg, new(restore.DrillSlot))
		f.Load(guard.Stored{}, false)
		f.Follow(&wire.Order{Home: &wire.Home{Number: 1, Host: "a", Here: true}, TrackVolumes: true}, "")
		_, err := f.task(model.BackupInitTask, false)
		require.NoError(t, err)
		test(t, f)
	})
}

func (f *fixture) write(path, text string) {
	require.NoError(f.t, os.WriteFile(f.dir.Volumes(path), []byte(text), 0o600))
}

func (f *fixture) table() string {
	text, _ := os.ReadFile(f.dir.Volumes("rows/table"))
	return string(text)
}

// pass calls Guard.Advance until nothing changes any more, and returns the resulting report. It
// simulates a service that stops or starts immediately when the Guard tells it to.
func (f *fixture) pass() (r wire.Report) {
	f.loop.Settle(func() {
		permit, effects := f.Advance(f.facts, f.prepared)
		f.effects = cmp.Or(effects, f.effects)
		if stopped := permit.Runs == home.Nothing; stopped != f.facts.Stopped {
			f.facts.Stopped, f.facts.Idle = stopped, stopped
			f.loop.Again()
		}
	})
	require.NoError(f.t, f.Guard.Save())
	f.Report(&r, "", f.facts.Base)
	return r
}

// settle runs the event loop until all background jobs have finished, and returns the resulting report.
func (f *fixture) settle() wire.Report {
	for f.pass(); f.loop.Jobs() > 0; f.pass() {
		f.loop.Next()
	}
	return f.pass()
}

func (f *fixture) reboot() {
	f.Data = New(f.cfg, new(restore.DrillSlot))
	f.facts.Stopped, f.facts.Idle = true, true
	f.Load(guard.Stored{Base: f.facts.Base}, false)
}

func (f *fixture) task(name string, stopped bool) (result *wire.BackupResult, _ error) {
	base := f.facts.Base
	if stopped {
		f.facts.Base = nil
	}
	job := eventloop.Start(f.loop, func(ctx context.Context) (err error) {
		result, err = f.Data.Run(ctx, tasks.BackupJob{
			Task: name, Repository: f.settings, Revision: base.Revision, Stopped: stopped, Log: io.Discard,
		})
		return err
	})
	f.settle()
	return result, job.Result
}

func (f *fixture) backUp() *wire.BackupResult {
	result, err := f.task(model.BackupTask, false)
	require.NoError(f.t, err)
	return result
}

func (f *fixture) Run(ctx context.Context, _ model.Revision, _ process.Command, last *output.Tail) error {
	if f.script != nil {
		return f.script(ctx, last)
	}
	return f.onDump()
}

// changeRoom calls a function that changes the free disk space or the memory.
func (f *fixture) changeRoom(change func()) {
	f.room.Lock()
	defer f.room.Unlock()
	change()
}

func (f *fixture) Memory() process.Memory {
	f.room.Lock()
	defer f.room.Unlock()
	return f.memory
}

func (f *fixture) DiskFree(string) (int64, error) {
	f.room.Lock()
	defer f.room.Unlock()
	return f.free, nil
}

func (f *fixture) KilledSince(time.Time) string { return f.killed }
func (f *fixture) Marks(string, map[string]string, string) (identity.Marks, error) {
	return nil, identity.ErrNoMark
}

func (f *fixture) WAL(string, map[string]string, string) (pglog.Store, error) { return nil, nil }

func (f *fixture) ImageVariables(process.Image) map[string]string { return nil }

func (f *fixture) RemoveRestored(_ context.Context, dir string) error { return os.RemoveAll(dir) }

func (f *fixture) Repository(a restic.Access, dir folder.Folder, _ *process.Image) (restic.Repository, error) {
	return watched{restictest.Repository{Access: a, Source: string(dir)}, f}, nil
}

// daemon answers only the requests that need no log.
type daemon struct {
	workspace.Daemon
	*fixture
}

func (d daemon) Repository(context.Context, string, string) (wire.Repository, error) {
	return d.settings, nil
}

type watched struct {
	restictest.Repository
	f *fixture
}

func (w watched) Backup(ctx context.Context, c restic.Contents) (restic.Snapshot, error) {
	stopped := w.f.loop.Ask(func() bool { return w.f.facts.Stopped })
	var words []string
	for word, holds := range map[string]bool{"partial": c.Partial, "reread": c.Reread, "urgent": c.Urgent, "stopped": stopped} {
		if holds {
			words = append(words, word)
		}
	}
	slices.Sort(words)
	w.f.copies = append(w.f.copies, strings.Join(words, " "))
	if err := w.f.onBackup(c); err != nil {
		return restic.Snapshot{}, err
	}
	return w.Repository.Backup(ctx, c)
}

func (f *fixture) Journal(context.Context, folder.Folder, *process.Image, journal.Job, io.Reader, io.Writer) error {
	return errors.ErrUnsupported
}

func (f *fixture) SQLite(
	ctx context.Context, _ folder.Folder, _ *process.Image, job sqlite.Job,
) (sqlite.Report, error) {
	job.Program, _ = exec.LookPath("sqlite3") // The job reports a missing program.
	return job.Run(ctx)
}
