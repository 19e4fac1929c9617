// Package data protects an environment's volumes on a host. It stores the record of the home, swaps the volumes of a
// restore, hands them over in a move, and backs them up. Package home has the rules.
//
// The keeper's loop gives a [Guard] the [Facts] about its processes and its rollout, and gets [Effects] and one permit
// back. The guard starts and stops no process of the service. [Backups] and [Restores] are the slow work, which runs
// outside of the loop.
//
// This file implements the guard.
package data

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/home"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/identity"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/secrets"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/sqlite"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Config holds the dependencies that this package's types share.
type Config struct {
	Folder  folder.Folder
	Loop    *eventloop.Loop
	Machine Machine
	Daemon  Daemon
	Runner  Runner
	Files   secrets.Files
	Secrets process.Secrets
	Output  *output.Log
	Logger  *slog.Logger
	Slot    *DrillSlot
	Save    func() error // durably writes state.json, where home.Host.Stop is stored
}

// Machine gives access to backup repositories. Package machine implements it with restic, and package hosttest with a simulation.
type Machine interface {
	// Repository returns a restic client for backing up and restoring the files in f. It has the same file permissions as the
	// environment's service. Restored folders are synced to disk, and belong to the environment's user. The parameter image may be nil.
	Repository(a restic.Access, f folder.Folder, image *process.Image) (restic.Repository, error)
	// Marks opens an environment's marks in the repository at an address, with restic's variables. It returns
	// identity.ErrNoMark for a kind of repository that holds none.
	Marks(address string, variables map[string]string, environment string) (identity.Marks, error)
	// RemoveRestored deletes a folder that a restore has written, even if its files belong to a container's users.
	RemoveRestored(ctx context.Context, dir string) error
	DiskFree(dir string) (int64, error)
	Memory() process.Memory
	// SQLite runs a job on the files in f, with the same permissions as restic. It sets job.Program.
	SQLite(ctx context.Context, f folder.Folder, image *process.Image, job sqlite.Job) (sqlite.Report, error)
}

// Daemon fetches the backup repository's settings from a daemon. A host needs them to restore an environment's data, or to move it between hosts.
type Daemon interface {
	Repository(ctx context.Context, environment, rollout string) (wire.Repository, error)
	Log(ctx context.Context, environment string) (wire.Repository, error)
	Migrations(ctx context.Context, environment, rollout string, at time.Time) (wire.Migrations, error)
	Replay(ctx context.Context, environment string, ask wire.Replay) (io.ReadCloser, error)
}

// Runner runs a service's dump commands, and reports whether any of its processes was killed. See process.Runner.
type Runner interface {
	Run(ctx context.Context, rev model.Revision, c process.Command, last *output.Tail) error
	KilledSince(t time.Time) string
}

// Facts describes the state of the environment's processes and rollout, from which a Guard decides what may use the volumes.
type Facts struct {
	home.Activity
	Base     *wire.Instance // the live instance as this host last accepted it, or nil
	Next     *wire.Instance // Next is the instance that is about to use the volumes, if any. It applies only when Base is nil.
	Stopped  bool           // Stopped is true if all of the service's processes have exited, not counting one-off commands and tasks.
	Changing bool           // true while a rollout or its watch period needs the service to run
	Writing  bool           // a task, a command or `before` may be writing to the volumes
	// RollingOut is true while the host takes part in a rollout. The daemon requests no interim backup meanwhile.
	RollingOut bool
}

// Effects lists actions that the Guard asks the keeper to take. They come in addition to the home.Permit, which says what the host may run.
type Effects struct {
	FailRestore string // why the running restore has failed
	DropBase    bool   // forget the live instance, because its volumes have been replaced
}

// Guard holds the state of an environment's data. Only the environment's loop calls its methods.
type Guard struct {
	Backups  *Backups
	Restores Restores

	cfg      Config
	host     home.Host
	permit   home.Permit
	file     recordFile
	aside    setAside
	mark     useMark
	handover handover
	folders  folderSwitch
	carrier  carrier

	tracks bool   // whether to record which volumes have had files
	used   bool   // whether a service process has run since the volumes were last scanned
	swept  string // swept identifies the rollouts that were current when Sweep last deleted downloaded files.
}

// New returns a Guard, which lets no process use the volumes until Advance has been called.
func New(cfg Config) *Guard {
	r := &repositories{Config: cfg}
	r.log = &follower{Config: cfg, open: r.openOwnLog}
	changes := &changeWatch{Config: cfg}
	r.observer = changes.observer
	return &Guard{
		Backups:  &Backups{repositories: r, changes: changes},
		Restores: Restores{r}, handover: handover{repositories: r},
		carrier: carrier{repositories: r},
		cfg:     cfg, host: home.Host{Environment: cfg.Folder.Environment()}, file: recordFile{folder: cfg.Folder}, mark: useMark{path: cfg.Folder.InUse()},
		folders: folderSwitch{folder: cfg.Folder, loop: cfg.Loop},
	}
}

// Stored is the part of the keeper's state.json that this package uses.
type Stored struct {
	Stop       home.Stop
	Generation uint64
	Base       *wire.Instance
}

// Load reads home.json and swap.json when the keeper starts. `running` is true if the service's processes have survived from the previous keeper.
func (g *Guard) Load(s Stored, running bool) {
	g.mark.load()
	g.Backups.sweepScratch()
	g.Backups.log.load()
	h := &g.host
	h.Stop, h.Generation, g.used = s.Stop, s.Generation, running
	var err error
	if h.Record, err = g.file.load(); err != nil {
		g.cfg.Logger.Error("cannot read the record of which host holds the data", "err", err)
	}
	if h.Swap, err = volumes.Pending(g.cfg.Folder); err != nil {
		h.SwapUnknown, g.folders.problem = true, err.Error()
	} else if h.Swap == "" {
		h.Record = h.Record.Recheck(g.look, volumes.Names(g.cfg.Folder), volumesOf(s.Base))
	}
}

// Host returns this host's record of the state of the environment's data.
func (g *Guard) Host() home.Host { return g.host }

// Permit returns what the host may do with its volumes, as the last call of Advance decided.
func (g *Guard) Permit() home.Permit { return g.permit }

// Follow applies the parts of an order that concern the environment's volumes and home. It returns
// true if the service must not run with this host's copy of the data.
func (g *Guard) Follow(o *wire.Order, cluster string) (barred bool) {
	g.tracks = o.TrackVolumes
	g.handover.follow(o.Handover)
	g.Backups.log.follow(o.Log)
	g.Backups.changes.follow(o.Interims)
	return g.host.Follow(o, cluster)
}

// LeaveFleet is called when the host changes fleets. It cancels any handover of the data to another host that the previous fleet ordered.
func (g *Guard) LeaveFleet() {
	g.host.Stop = home.Stop{}
	g.Backups.log.follow("")
	g.Backups.changes.follow(false)
	g.handover.follow(nil)
}

// Dismiss records whether the fleet has revoked this host's certificate.
func (g *Guard) Dismiss(dismissed bool) {
	if dismissed && !g.host.Dismissed && g.host.Record.Here {
		g.cfg.Logger.Warn("the fleet has revoked this host's certificate, so another host may hold the data now; the service stops, and its volumes stay")
	}
	g.host.Dismissed = dismissed
}

// Advance moves forward any restore, any move of the data to another host, and any backup that is in progress.
func (g *Guard) Advance(f Facts) (home.Permit, Effects) {
	g.retireServer(f)
	g.surveyVolumes(f)
	activity := f.Activity
	// The environment is not idle while it has background jobs, because one of them may be a cancelled `load` command that has not exited yet.
	activity.Idle = f.Idle && g.cfg.Loop.Jobs() == 0
	if g.carrier.advance(activity.Restore, g.host.Permit(activity).Swap) {
		activity.Idle = false
	}
	if g.host.Permit(activity).Swap == home.SwapBegin {
		g.Backups.log.noteSwap(activity.Restore)
	}
	effects := g.folders.advance(&g.host, &g.file, activity)
	if effects.FailRestore != "" {
		activity.Restore = ""
	}
	g.host.Paused = g.Backups.advance(f)
	g.permit = g.host.Permit(activity)
	g.handover.advance(f, g.permit.Refusal)
	g.Backups.log.advance(f, g.permit.Runs == home.Service)
	g.Backups.changes.advance(f, g.permit.Runs == home.Service)
	return g.permit, effects
}

// retireServer sets the volumes of a server aside once its environment has become a database elsewhere.
func (g *Guard) retireServer(f Facts) {
	instance, r := cmp.Or(f.Base, f.Next), &g.host.Record
	isExternal := instance != nil && instance.Revision.External != nil
	if !r.Vacated || !isExternal || !f.Idle {
		return
	}
	if err := volumes.Retire(g.cfg.Folder, fmt.Sprint("server-", r.Number)); err != nil {
		g.cfg.Logger.Warn("cannot set the old server's volumes aside", "err", err)
	}
	r.Vacated = false
}

func volumesOf(i *wire.Instance) []string {
	if i == nil {
		return nil
	}
	return i.Revision.Service.VolumeNames()
}

func (g *Guard) look(volume string) home.Folder {
	f := home.Folder{Inode: volumes.Inode(g.cfg.Folder.Volumes(volume)), Filled: g.cfg.Folder.HasFiles(volume)}
	if info, err := os.Stat(g.cfg.Folder.Volumes(volume)); err == nil {
		f.Changed = info.ModTime()
	}
	return f
}

// surveyVolumes records which volumes contain files, and detects a volume that has been lost.
func (g *Guard) surveyVolumes(f Facts) {
	if g.host.Swap != "" || g.host.SwapUnknown { // Skip the survey while a restore is replacing the volumes, because the disk may not match the record.
		return
	}
	s := home.Survey{Look: g.look, Needed: volumesOf(cmp.Or(f.Base, f.Next)), Used: g.used || !f.Idle, UsedUntil: g.mark.crash}
	if g.tracks {
		s.Track = volumesOf(f.Base)
	}
	g.host.Record = g.host.Record.After(s)
	g.used = !f.Idle
	g.mark.set(g.used && len(g.host.Record.Volumes) > 0)
	if g.host.Record.Here && len(s.Needed) > 0 {
		g.cfg.Loop.WakeAt(time.Now().Add(surveyEvery))
	}
}

// Save syncs home.json if it has changed.
func (g *Guard) Save() error {
	r := &g.host.Record
	if info, err := os.Stat(g.cfg.Folder.Volumes()); err != nil {
		r.VolumesSince = time.Time{}
	} else if r.VolumesSince.IsZero() {
		r.VolumesSince = info.ModTime().UTC()
	}
	if r.Number > 0 {
		g.aside.survey(g.cfg.Loop, volumes.SetAside(g.cfg.Folder, r.Elsewhere()))
	}
	return g.file.save(*r)
}

// Close records the final state of the volumes. All of the service's processes must have exited.
func (g *Guard) Close(base *wire.Instance) {
	g.Backups.log.close()
	g.surveyVolumes(Facts{Base: base, Activity: home.Activity{Idle: true}})
	if err := g.file.save(g.host.Record); err != nil {
		g.cfg.Logger.Warn("cannot record the state of the volumes", "err", err)
	}
}

// Sweep deletes the downloads that failed restores left behind. `last` is the id of the latest rollout. Its files are kept if `active`
// is true, meaning that it is in progress and not reverting, and so are those of the rollout `prepared`.
// Sweep must not be called while one of the Guard's jobs is running.
func (g *Guard) Sweep(last string, active bool, prepared string) {
	spared := g.host.Swap
	if active {
		spared = last
	}
	state := strings.Join([]string{last, spared, prepared}, " ")
	if g.swept == state {
		return
	}
	g.swept = state
	for _, path := range volumes.Leftovers(g.cfg.Folder, spared, prepared) {
		eventloop.Start(g.cfg.Loop, func(ctx context.Context) error {
			err := g.cfg.Machine.RemoveRestored(ctx, path)
			if err != nil {
				g.cfg.Logger.Warn("cannot delete the files of a failed restore", "err", err)
			}
			return err
		})
	}
}

// Report adds the state of the environment's data to a report. The parameter cluster identifies the cluster whose orders the host obeys.
func (g *Guard) Report(r *wire.Report, cluster string, base *wire.Instance) {
	if stored := g.file.stored.In(cluster); stored.Number > 0 {
		r.Home = &stored.Home
	}
	r.VolumesSince, r.SetAside, r.Handover = g.host.Record.VolumesSince, g.aside.sizes(), g.handover.report()
	r.Refusal = cmp.Or(g.host.Doubt(), g.host.Loss())
	r.Problem = cmp.Or(g.host.Doubt(), r.Problem, g.folders.problem, g.host.Loss())
	if r.Step == model.Staged || r.Step == model.Prepared {
		empty := func(name string) bool { return !g.cfg.Folder.HasFiles(name) }
		r.FilledVolumes = new(strings.Join(slices.DeleteFunc(volumes.Names(g.cfg.Folder), empty), " "))
	}
	g.Backups.report(r, base)
	r.StoredLog = g.Backups.log.report()
	r.InterimDue, r.UnsavedSince = g.Backups.changes.report()
}
