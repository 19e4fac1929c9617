// This file runs a second copy of a service in a scratch folder, beside the live one. A drill proves a snapshot there,
// and a restore prepares one. The machine isolates every command that runs in that folder.

package data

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
	// scratchPort is $PORT for a service without `port`. The container has a network of its own, so any port is free.
	scratchPort = 8080
)

// scratch is the second copy of a service.
type scratch struct {
	Restores               // of the scratch folder
	live     folder.Folder // only its size and its user are read
	scratchJob
}

// scratchJob says what runs in the scratch folder.
type scratchJob struct {
	name  string // labels its lines in the environment's log
	rev   model.Revision
	log   io.Writer
	until time.Time
	spare int64 // the disk space that it leaves to the live services
	// keepsFiles is true if the files are used afterwards, so that the service must stop cleanly.
	keepsFiles bool
	needsDump  bool                    // whether a moment must end as a dump
	cancel     context.CancelCauseFunc // is called with a shortage before the live services lack room
}

// openScratch waits until the scratch folder is free, and empties it. The returned function deletes it.
func (r *repositories) openScratch(job scratchJob) (_ scratch, release func()) {
	r.scratchMu.Lock()
	r.removeScratch()
	cfg := r.Config
	cfg.Folder, cfg.Slot = r.Folder.Scratch(), new(DrillSlot) // Its steps must not give way to themselves.
	cfg.Runner = scratchRunner{r.Runner, cfg.Folder, job.name, job.log}
	return scratch{Restores{&repositories{Config: cfg}}, r.Folder, job}, func() {
		defer r.scratchMu.Unlock()
		r.removeScratch()
	}
}

// sweepScratch deletes what a killed keeper has left in the scratch folder. It does not block.
func (r *repositories) sweepScratch() {
	if _, err := os.Lstat(r.Folder.ScratchRoot()); err == nil {
		r.scratchMu.Lock()
		r.Loop.Go(func() {
			defer r.scratchMu.Unlock()
			r.removeScratch()
		})
	}
}

func (r *repositories) removeScratch() {
	if err := r.Machine.RemoveRestored(context.Background(), r.Folder.ScratchRoot()); err != nil {
		r.Logger.Warn("cannot delete the scratch folder", "err", err)
	}
}

// shortage says that the host lacks the room for a second copy.
type shortage struct {
	tasks.Skipped
	ofMemory bool
}

func (s shortage) Unwrap() error { return s.Skipped }

// lack returns a shortage unless the host has this much disk space and memory to spare.
func (s scratch) lack(disk, memory int64) error {
	if free, err := s.Machine.DiskFree(string(s.live)); err == nil && free < disk+s.spare {
		return shortage{Skipped: tasks.Skipped(fmt.Sprintf("it needs %s of disk space, and the host has %s free",
			units.Bytes(disk+s.spare), units.Bytes(free)))}
	}
	if free := s.Machine.Memory().Available; free < memory+wire.SpareMemory {
		return shortage{tasks.Skipped(fmt.Sprintf("it needs %s of memory, and the host has %s available",
			units.Bytes(memory+wire.SpareMemory), units.Bytes(free))), true}
	}
	return nil
}

// watchRoom cancels the job before the live services lack room. The estimate before the download may have been too low.
func (s scratch) watchRoom(ctx context.Context) {
	for backoff.Sleep(ctx, watchSpaceEvery) == nil {
		if lack := s.lack(0, 0); lack != nil {
			s.cancel(lack)
		}
	}
}

// ranOutOfMemory reports whether the kernel has killed a process for the host's lack of memory, since it had killed so
// many. A service that exceeds its own limit would do so without a second copy too.
func (s scratch) ranOutOfMemory(killsBefore int) bool {
	return s.Machine.Memory().Kills > killsBefore && s.rev.Service.AllLimits().Memory == ""
}

func (s scratch) note(format string, args ...any) {
	_, _ = fmt.Fprintf(s.log, "== "+format+"\n", args...)
}

// createScratch creates the scratch folder. It gets the environment's user, so that it takes no ids from those of other environments.
func (s scratch) createScratch() error {
	if err := os.MkdirAll(string(s.Folder), 0o755); err != nil {
		return err
	}
	user, err := os.ReadFile(s.live.User())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return os.WriteFile(s.Folder.User(), user, 0o600)
}

// needs estimates the disk space and the memory of a second copy, in bytes. `live` is the size of the live volumes,
// which hold the last dump and the server's files.
func needs(s model.Snapshot, service model.Service, live int64) (disk, memory int64) {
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

// whileServing starts the service's main process, calls f once it is ready, and stops it.
// It fails if the process exits by itself.
func (s scratch) whileServing(ctx context.Context, f func(context.Context) error) (err error) {
	rev, service := s.rev, s.rev.Service
	ready, gone := make(chan struct{}), make(chan struct{})
	port := cmp.Or(service.Port, scratchPort)
	killed := false
	c := process.Command{
		Purpose: process.Run, Argv: service.Run, Args: service.Args, Limits: service.Processes[model.Web].Limits,
		Env: map[string]string{"PORT": strconv.Itoa(port)}, Until: s.until, KeepsFiles: s.keepsFiles,
		Started: func() {}, Ready: sync.OnceFunc(func() { close(ready) }), Killed: func() { killed = true },
	}
	if rev.Kind() == model.HTTP || service.Health.HTTP != "" {
		c.ImagePort = port
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer func() {
		stop(nil)
		<-gone
		if err == nil && killed && s.keepsFiles {
			err = fmt.Errorf("the second server has not stopped within drain, %s", time.Duration(service.Drain))
		}
	}()
	var last output.Tail
	s.note("starting version %s without a network", rev.Version)
	s.Loop.Go(func() {
		defer close(gone)
		err := s.Runner.Run(ctx, rev, c, &last)
		if err == nil {
			err = process.ExitError{}
		}
		stop(withOutput(fmt.Errorf("the service has ended on the restored data: %w", err), &last))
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
		err = withOutput(fmt.Errorf("the service was not ready within %s", within), &last)
	case <-ctx.Done():
	}
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	return err
}

// check runs commands that verify the restored data.
func (s scratch) check(ctx context.Context, commands [][]string) error {
	for _, argv := range commands {
		s.note("checking")
		var last output.Tail
		if err := s.Runner.Run(ctx, s.rev, loadCommand(s.rev, argv, loadLimit), &last); err != nil {
			return withOutput(fmt.Errorf("check: %w", err), &last)
		}
	}
	return nil
}

// withOutput adds what a command has said about its failure to its error.
func withOutput(err error, last *output.Tail) error {
	if line := last.Cause(); line != "" {
		return fmt.Errorf("%w: %s", err, line)
	}
	return err
}

// scratchRunner runs commands on the volumes of a scratch folder, and copies their output to the job's log.
type scratchRunner struct {
	Runner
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
