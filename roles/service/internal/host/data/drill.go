// This file implements the drill, which restores the newest snapshot into a scratch folder, starts the live revision there, and checks it.
//
// It calls the steps of a real restore, on a [Restores] whose folder is the scratch folder. The machine isolates every command that runs there.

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

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/units"
)

const (
	// A drill ends when it leaves the live services less disk space than drillSpare, or less memory than memorySpare.
	drillSpare, memorySpare = 512 << 20, 64 << 20
	// drillMemory is what restic or a small database needs.
	drillMemory = 256 << 20
	// slowStart multiplies the time that the service has to start, because it runs at a low priority.
	slowStart = 5
	// drillPort is $PORT for a service without `port`. The container has a network of its own, so any port is free.
	drillPort = 8080
	// drillDownload names the download, as a rollout's id does in a restore.
	drillDownload = "drill"
)

// drill is one run of the task model.BackupDrillTask.
type drill struct {
	Restores               // of the scratch folder
	live     folder.Folder // only its size and its user are read
	job      tasks.BackupJob
	proof    *model.DrillProof // what the steps so far have shown
	cancel   context.CancelCauseFunc
}

// drill runs a drill, and deletes its files. It returns a tasks.Skipped if the drill has shown nothing about the backup.
// It does not take the lock of the backups, so it delays none.
func (b *Backups) drill(ctx context.Context, job tasks.BackupJob) (*wire.BackupResult, error) {
	result := &wire.BackupResult{Repository: job.Repository.Repository}
	if obstacle := job.Revision.Service.DrillObstacle(); obstacle != "" {
		return result, tasks.Skipped(obstacle)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	leave, err := b.Slot.enter(ctx, b.Folder.Environment(), cancel)
	if err != nil {
		return result, err
	}
	defer leave()
	b.scratch.Lock()
	defer b.scratch.Unlock()
	defer b.removeScratch()

	cfg := b.Config
	cfg.Folder, cfg.Slot = b.Folder.Scratch(), new(DrillSlot) // Its steps must not give way to themselves.
	cfg.Runner = scratchRunner{b.Runner, cfg.Folder, job.Log}
	d := drill{Restores: Restores{&repositories{Config: cfg}}, live: b.Folder, job: job, cancel: cancel}
	d.proof = new(model.DrillProof)
	began, killsBefore := time.Now(), b.Machine.Memory().Kills
	b.removeScratch()
	snapshot, err := d.run(ctx)
	if err != nil {
		return result, d.judge(ctx, err, killsBefore)
	}
	result.Drill = &model.Drill{Snapshot: snapshot, Took: model.Duration(time.Since(began)), Proof: d.proof}
	return result, nil
}

// sweepScratch deletes what a drill has left when its keeper was killed. It does not block.
func (b *Backups) sweepScratch() {
	if _, err := os.Lstat(b.Folder.ScratchRoot()); err == nil {
		b.scratch.Lock()
		b.Loop.Go(func() {
			defer b.scratch.Unlock()
			b.removeScratch()
		})
	}
}

func (b *Backups) removeScratch() {
	if err := b.Machine.RemoveRestored(context.Background(), b.Folder.ScratchRoot()); err != nil {
		b.Logger.Warn("cannot delete the files of a drill", "err", err)
	}
}

// judge tells a drill that has failed from one that has lacked room or was stopped.
func (d drill) judge(ctx context.Context, err error, killsBefore int) error {
	if skipped, ok := errors.AsType[tasks.Skipped](context.Cause(ctx)); ok {
		return skipped
	}
	if lack := d.lack(0, 0); lack != nil {
		return lack
	}
	// A service that exceeds its own limit would do so in a real restore too.
	if d.Machine.Memory().Kills > killsBefore && d.job.Revision.Service.AllLimits().Memory == "" {
		return tasks.Skipped("the host ran out of memory")
	}
	return err
}

// lack returns a tasks.Skipped unless the host has this much disk space and memory to spare.
func (d drill) lack(disk, memory int64) error {
	if free, err := d.Machine.DiskFree(string(d.live)); err == nil && free < disk+drillSpare {
		return tasks.Skipped(fmt.Sprintf("it needs %s of disk space, and the host has %s free", units.Bytes(disk+drillSpare), units.Bytes(free)))
	}
	if free := d.Machine.Memory().Available; free < memory+memorySpare {
		return tasks.Skipped(fmt.Sprintf("it needs %s of memory, and the host has %s available", units.Bytes(memory+memorySpare), units.Bytes(free)))
	}
	return nil
}

// watchRoom ends the drill before the live services lack room. The estimate before the download may have been too low.
func (d drill) watchRoom(ctx context.Context) {
	for backoff.Sleep(ctx, watchSpaceEvery) == nil {
		if lack := d.lack(0, 0); lack != nil {
			d.cancel(lack)
		}
	}
}

func (d drill) note(format string, args ...any) {
	_, _ = fmt.Fprintf(d.job.Log, "== "+format+"\n", args...)
}

func (d drill) run(ctx context.Context) (snapshot model.Snapshot, err error) {
	if err := d.lack(0, drillMemory); err != nil {
		return snapshot, err
	}
	d.Loop.Go(func() { d.watchRoom(ctx) })
	if err := d.createScratch(); err != nil {
		return snapshot, tasks.Skipped("its folder cannot be created: " + err.Error())
	}
	// restic reads without a lock, so a backup or a check may delete a file meanwhile. Only a second failure counts.
	if snapshot, err = d.download(ctx); err != nil && ctx.Err() == nil && !errors.As(err, new(tasks.Skipped)) {
		d.note("the download is repeated: %v", err)
		snapshot, err = d.download(ctx)
	}
	if err == nil {
		err = volumes.Swap(d.Folder, drillDownload)
	}
	if err == nil {
		d.proof.SQLite, err = d.checkDatabases(ctx)
	}
	if err != nil {
		return snapshot, err
	}
	d.proof.Started, d.proof.Loaded = d.job.Revision.Service.DrillStarts(), snapshot.Dump
	d.proof.Checked = len(dumps.Checks(d.job.Revision.Service, snapshot)) > 0
	if !d.proof.Started {
		return snapshot, d.loadAndCheck(ctx, snapshot)
	}
	return snapshot, d.whileServing(ctx, func(ctx context.Context) error { return d.loadAndCheck(ctx, snapshot) })
}

// createScratch creates the scratch folder. It gets the environment's user, so that it takes no ids from those of other environments.
func (d drill) createScratch() error {
	if err := os.MkdirAll(string(d.Folder), 0o755); err != nil {
		return err
	}
	user, err := os.ReadFile(d.live.User())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return os.WriteFile(d.Folder.User(), user, 0o600)
}

func (d drill) download(ctx context.Context) (snapshot model.Snapshot, err error) {
	settings, rev := d.job.Repository, d.job.Revision
	err = d.use(settings, rev, model.BackupDrillTask, d.job.Log, func(repository restic.Repository) error {
		listing, err := repository.List(ctx)
		if err != nil {
			return err
		}
		chosen, err := chooseSnapshot(listing, "", settings)
		if last, found := listing.Find(settings.Last.ID); err != nil && found { // A second history has an alarm of its own.
			chosen, err = last, nil
		}
		if err == nil && chosen.Bytes == 0 && chosen.Is(settings.Last.ID) {
			chosen.Bytes = settings.Last.Bytes
		} else if err == nil && chosen.Bytes == 0 {
			chosen.Bytes, err = repository.Size(ctx, chosen.ID)
		}
		if err != nil {
			return err
		}
		snapshot = describe(chosen)
		if err := checkFits(snapshot, rev, true); err != nil {
			return err
		}
		if err := d.lack(needs(snapshot, rev.Service, volumes.Size(d.live.Volumes()))); err != nil {
			return err
		}
		d.note("downloading the snapshot %s, %s", snapshot.Summary(), units.Bytes(snapshot.Bytes))
		return d.downloadInto(ctx, repository, snapshot.ID, d.Folder.Restoring(drillDownload))
	})
	if err == nil {
		err = checkDownload(d.Folder.Restoring(drillDownload), snapshot, rev.Service, false)
	}
	return snapshot, err
}

// needs estimates the disk space and the memory of a drill, in bytes. `live` is the size of the live volumes, which hold the last dump and the server's files.
func needs(s model.Snapshot, service model.Service, live int64) (disk, memory int64) {
	disk, memory = s.Bytes, drillMemory
	if s.Dump {
		disk = max(2*s.Bytes, live)
	}
	if service.Backup.Kind == model.BackupRedis { // Redis keeps everything in memory, and its dump is compressed.
		memory = max(memory, 3*s.Bytes)
	}
	if limit := service.AllLimits().Memory.Bytes(); limit > 0 {
		memory = min(memory, max(limit, drillMemory))
	}
	return disk, memory
}

// whileServing starts the service's main process, calls f once it is ready, and kills it. It fails if the process exits by itself.
func (d drill) whileServing(ctx context.Context, f func(context.Context) error) error {
	rev, s := d.job.Revision, d.job.Revision.Service
	ready, gone := make(chan struct{}), make(chan struct{})
	port := cmp.Or(s.Port, drillPort)
	c := process.Command{
		Purpose: process.Run, Argv: s.Run, Args: s.Args, Limits: s.Processes[model.Web].Limits, Env: map[string]string{"PORT": strconv.Itoa(port)},
		Until: d.job.Until, Started: func() {}, Ready: sync.OnceFunc(func() { close(ready) }),
	}
	if rev.Kind() == model.HTTP || s.Health.HTTP != "" {
		c.ImagePort = port
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer func() { stop(nil); <-gone }()
	var last output.Tail
	d.note("starting version %s without a network", rev.Version)
	d.Loop.Go(func() {
		defer close(gone)
		err := d.Runner.Run(ctx, rev, c, &last)
		if err == nil {
			err = process.ExitError{}
		}
		stop(withOutput(fmt.Errorf("the service has ended on the restored data: %w", err), &last))
	})
	within := slowStart * time.Duration(max(s.Health.Within, s.FirstStartWithin()))
	var err error
	select {
	case <-ready:
		// A load shows that a server which listens also works. Otherwise it must stay up.
		if steady := s.Health.Steady; steady != nil && (!s.Backup.Loads() || c.ImagePort == 0) {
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

func (d drill) loadAndCheck(ctx context.Context, snapshot model.Snapshot) error {
	rev := d.job.Revision
	var passwords Passwords
	if dumps.HasPasswords(rev.Service) {
		passwords.source = dumps.FromSnapshot
	}
	if NeedsLoad(snapshot, passwords) {
		d.note("loading")
		var last output.Tail
		if _, err := d.Load(ctx, rev, snapshot, passwords, &last); err != nil {
			return withOutput(err, &last)
		}
	}
	for _, argv := range dumps.Checks(rev.Service, snapshot) {
		d.note("checking")
		var last output.Tail
		if err := d.Runner.Run(ctx, rev, loadCommand(rev, argv, loadLimit), &last); err != nil {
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

// scratchRunner runs commands on the volumes of a scratch folder, and copies their output to the drill's log.
type scratchRunner struct {
	Runner
	scratch folder.Folder
	log     io.Writer
}

func (r scratchRunner) Run(ctx context.Context, rev model.Revision, c process.Command, last *output.Tail) error {
	c.Folder, c.Name = r.scratch, model.BackupDrillTask
	if c.Copy == nil {
		c.Copy = r.log
	}
	return r.Runner.Run(ctx, rev, c, last)
}
