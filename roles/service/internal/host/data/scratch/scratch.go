// Package scratch runs a second copy of a service in a folder beside the live one, and fills it by a load or by a
// replay. A drill proves a snapshot there, and a restore prepares one. The machine isolates every command that runs in
// that folder.
//
// This file owns the folder, and runs the service.
package scratch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/repository"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/units"
)

const (
	// slowStart multiplies the time that the service has to start, because it runs at a low priority.
	slowStart = 5
	// Port is $PORT for a service without `port`. The container has a network of its own, so any port is free.
	Port = 8080
)

// Folder is the scratch folder of an environment, which one job uses at a time. It is safe for concurrent use.
type Folder struct {
	live         workspace.Workspace
	repositories *repository.Opener
	mu           sync.Mutex // held while the folder is used or deleted
}

// NewFolder returns the scratch folder beside the volumes of a workspace.
func NewFolder(live workspace.Workspace, repositories *repository.Opener) *Folder {
	return &Folder{live: live, repositories: repositories}
}

// Server is the second copy of a service.
type Server struct {
	workspace.Workspace               // of the scratch folder
	Live                folder.Folder // only its size and its user are read
	Job
	repositories *repository.Opener
}

// Job says what runs in the scratch folder.
type Job struct {
	Name  string // labels its lines in the environment's log
	Rev   model.Revision
	Log   io.Writer
	Until time.Time
	Spare int64 // the disk space that it leaves to the live services
	// KeepsFiles is true if the files are used afterwards, so that the service must stop cleanly.
	KeepsFiles bool
	NeedsDump  bool                    // whether a moment must end as a dump
	Cancel     context.CancelCauseFunc // is called with a Shortage before the live services lack room
}

// Open waits until the folder is free, and empties it. The returned function deletes it.
func (f *Folder) Open(job Job) (_ Server, release func()) {
	f.mu.Lock()
	f.remove()
	w := f.live
	w.Folder = f.live.Folder.Scratch()
	w.Runner = scratchRunner{f.live.Runner, w.Folder, job.Name, job.Log}
	return Server{w, f.live.Folder, job, f.repositories}, func() {
		defer f.mu.Unlock()
		f.remove()
	}
}

// Sweep deletes what a killed keeper has left in the folder. It does not block.
func (f *Folder) Sweep() {
	if _, err := os.Lstat(f.live.Folder.ScratchRoot()); err == nil {
		f.mu.Lock()
		f.live.Loop.Go(func() {
			defer f.mu.Unlock()
			f.remove()
		})
	}
}

func (f *Folder) remove() {
	if err := f.live.Machine.RemoveRestored(context.Background(), f.live.Folder.ScratchRoot()); err != nil {
		f.live.Logger.Warn("cannot delete the scratch folder", "err", err)
	}
}

// Shortage says that the host lacks the room for a second copy.
type Shortage struct {
	tasks.Skipped
	OfMemory bool
}

func (s Shortage) Unwrap() error { return s.Skipped }

// Lack returns a shortage unless the host has this much disk space and memory to spare.
func (s Server) Lack(disk, memory int64) error {
	if free, err := s.Machine.DiskFree(string(s.Live)); err == nil && free < disk+s.Spare {
		return Shortage{Skipped: tasks.Skipped(fmt.Sprintf("it needs %s of disk space, and the host has %s free",
			units.Bytes(disk+s.Spare), units.Bytes(free)))}
	}
	if free := s.Machine.Memory().Available; free < memory+wire.SpareMemory {
		return Shortage{tasks.Skipped(fmt.Sprintf("it needs %s of memory, and the host has %s available",
			units.Bytes(memory+wire.SpareMemory), units.Bytes(free))), true}
	}
	return nil
}

// WatchRoom cancels the job before the live services lack room. The estimate before the download may have been too low.
func (s Server) WatchRoom(ctx context.Context) {
	for backoff.Sleep(ctx, workspace.WatchSpaceEvery) == nil {
		if lack := s.Lack(0, 0); lack != nil {
			s.Cancel(lack)
		}
	}
}

// RanOutOfMemory reports whether the kernel has killed a process for the host's lack of memory, since it had killed so
// many. A service that exceeds its own limit would do so without a second copy too.
func (s Server) RanOutOfMemory(killsBefore int) bool {
	return s.Machine.Memory().Kills > killsBefore && s.Rev.Service.AllLimits().Memory == ""
}

// Note adds a line about the progress to the job's log.
func (s Server) Note(format string, args ...any) {
	_, _ = fmt.Fprintf(s.Log, "== "+format+"\n", args...)
}

// Create creates the scratch folder. It gets the environment's user, so that it takes no ids from those of other
// environments.
func (s Server) Create() error {
	if err := os.MkdirAll(string(s.Folder), 0o755); err != nil {
		return err
	}
	user, err := os.ReadFile(s.Live.User())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return os.WriteFile(s.Folder.User(), user, 0o600)
}

// Needs estimates the disk space and the memory of a second copy, in bytes. `live` is the size of the live volumes,
// which hold the last dump and the server's files.
func Needs(s model.Snapshot, service model.Service, live int64) (disk, memory int64) {
	disk, memory = s.Bytes, wire.ScratchMemory
	if s.Dump {
		disk = max(2*s.Bytes, live)
	}
	if service.Backup.Kind == model.BackupRedis { // Redis keeps everything in memory, and its dump is compressed.
		memory = max(memory, 3*s.Bytes)
	}
	if limit := service.AllLimits().Memory.Bytes(); limit > 0 {
		memory = min(memory, max(limit, wire.ScratchMemory))
	}
	return disk, memory
}

// WhileServing starts the service's main process, calls f once it is ready, and stops it.
// It fails if the process exits by itself.
func (s Server) WhileServing(ctx context.Context, f func(context.Context) error) (err error) {
	rev, service := s.Rev, s.Rev.Service
	ready, gone := make(chan struct{}), make(chan struct{})
	port := cmp.Or(service.Port, Port)
	killed := false
	c := process.Command{
		Purpose: process.Run, Argv: service.Run, Args: service.Args, Limits: service.Processes[model.Web].Limits,
		Env: map[string]string{"PORT": strconv.Itoa(port)}, Until: s.Until, KeepsFiles: s.KeepsFiles,
		Started: func() {}, Ready: sync.OnceFunc(func() { close(ready) }), Killed: func() { killed = true },
	}
	if rev.Kind() == model.HTTP || service.Health.HTTP != "" {
		c.ImagePort = port
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer func() {
		stop(nil)
		<-gone
		if err == nil && killed && s.KeepsFiles {
			err = errNotStopped(rev)
		}
	}()
	var last output.Tail
	s.Note("starting version %s without a network", rev.Version)
	s.Loop.Go(func() {
		defer close(gone)
		err := s.Runner.Run(ctx, rev, c, &last)
		if err == nil {
			err = process.ExitError{}
		}
		stop(workspace.WithOutput(fmt.Errorf("the service has ended on the restored data: %w", err), &last))
	})
	within := slowStart * time.Duration(max(service.Health.Within, service.FirstStartWithin()))
	select {
	case <-ready:
		// A load shows that a server which listens also works. Otherwise it must stay up.
		steady := service.Health.Steady
		if steady != nil && (!service.Backup.Loads() || c.ImagePort == 0) {
			err = backoff.Sleep(ctx, time.Duration(*steady))
		}
		if err == nil {
			err = f(ctx)
		}
	case <-time.After(within):
		err = workspace.WithOutput(fmt.Errorf("the service was not ready within %s", within), &last)
	case <-ctx.Done():
	}
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	return err
}

func errNotStopped(rev model.Revision) error {
	return fmt.Errorf("the second server has not stopped within drain, %s", time.Duration(rev.Service.Drain))
}

// Check runs commands that verify the restored data.
func (s Server) Check(ctx context.Context, commands [][]string) error {
	for _, argv := range commands {
		s.Note("checking")
		var last output.Tail
		if err := s.Runner.Run(ctx, s.Rev, workspace.Command(s.Rev, argv, workspace.LoadLimit), &last); err != nil {
			return workspace.WithOutput(fmt.Errorf("check: %w", err), &last)
		}
	}
	return nil
}

// scratchRunner runs commands on the volumes of a scratch folder, and copies their output to the job's log.
type scratchRunner struct {
	workspace.Runner
	scratch folder.Folder
	name    string
	log     io.Writer
}

func (r scratchRunner) Run(ctx context.Context, rev model.Revision, c process.Command, last *output.Tail) error {
	c.Folder, c.Name = r.scratch, r.name
	if c.Copy == nil {
		c.Copy = r.log
	}
	return r.Runner.Run(ctx, rev, c, last)
}
