// Package guard protects an environment's volumes on a host. It stores the record of the home, notices lost volumes,
// and swaps the volumes of a restore. It starts and stops no process. Package home has the rules.
//
// This file implements the guard.
package guard

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/home"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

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
	Leaving    bool // the host obeys an order to leave the environment
}

// Effects lists actions that the Guard asks the keeper to take. They come in addition to the home.Permit, which says what the host may run.
type Effects struct {
	FailRestore string // why the running restore has failed
	DropBase    bool   // forget the live instance, because its volumes have been replaced
}

// Guard holds the state of an environment's volumes. Only the environment's loop calls its methods.
type Guard struct {
	workspace.Workspace
	host    home.Host
	permit  home.Permit
	file    recordFile
	aside   setAside
	sizes   volumeSizes
	mark    useMark
	folders folderSwitch

	disposal wire.Disposal

	tracks bool   // whether to record which volumes have had files
	used   bool   // whether a service process has run since the volumes were last scanned
	swept  string // swept identifies the rollouts that were current when Sweep last deleted downloaded files.
}

// New returns a Guard, which lets no process use the volumes until Decide has been called.
func New(w workspace.Workspace) *Guard {
	return &Guard{
		Workspace: w, host: home.Host{Environment: w.Folder.Environment()}, file: recordFile{folder: w.Folder},
		mark: useMark{path: w.Folder.InUse()}, folders: folderSwitch{folder: w.Folder, loop: w.Loop},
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
	h := &g.host
	h.Stop, h.Generation, g.used = s.Stop, s.Generation, running
	var err error
	if h.Record, err = g.file.load(); err != nil {
		g.Logger.Error("cannot read the record of which host holds the data", "err", err)
	}
	if h.Swap, err = volumes.Pending(g.Folder); err != nil {
		h.SwapUnknown, g.folders.problem = true, err.Error()
	} else if h.Swap == "" {
		h.Record = h.Record.Recheck(g.look, volumes.Names(g.Folder), volumesOf(s.Base))
	}
}

// Host returns this host's record of the state of the environment's data.
func (g *Guard) Host() home.Host { return g.host }

// Permit returns what the host may do with its volumes, as the last call of Decide decided.
func (g *Guard) Permit() home.Permit { return g.permit }

// Follow applies the parts of an order that concern the environment's volumes and home. It returns
// true if the service must not run with this host's copy of the data.
func (g *Guard) Follow(o *wire.Order, cluster string) (barred bool) {
	g.tracks = o.TrackVolumes
	g.followDisposal(o)
	return g.host.Follow(o, cluster)
}

// LeaveFleet is called when the host changes fleets. It lifts a stop that the previous fleet has ordered.
func (g *Guard) LeaveFleet() {
	g.host.Stop, g.disposal = home.Stop{}, wire.Lasting
}

// Dismiss records whether the fleet has revoked this host's certificate.
func (g *Guard) Dismiss(dismissed bool) {
	if dismissed && !g.host.Dismissed && g.host.Record.Here {
		g.Logger.Warn("the fleet has revoked this host's certificate, so another host may hold the data now; " +
			"the service stops, and its volumes stay")
	}
	g.host.Dismissed = dismissed
}

// Survey looks at the volumes. It returns the activity that the following steps of this pass of the loop take.
func (g *Guard) Survey(f Facts) home.Activity {
	g.retireServer(f)
	g.surveyVolumes(f)
	activity := f.Activity
	// One of the background jobs may be a cancelled `load` command that has not exited yet.
	activity.Idle = f.Idle && g.Loop.Jobs() == 0
	g.disposeOfDeleted(f, activity)
	return activity
}

// Swap swaps in the restored volumes, makes that permanent or undoes it, if the activity calls for that.
func (g *Guard) Swap(a home.Activity) Effects {
	rollout := g.host.Swap
	effects := g.folders.advance(&g.host, &g.file, a)
	if isKept := effects.DropBase && g.host.Swap == ""; isKept {
		g.disposeOfReplaced(rollout)
	}
	return effects
}

// Decide returns what may use the volumes now. `isPaused` is true while a backup needs the service to be stopped.
func (g *Guard) Decide(a home.Activity, isPaused bool) home.Permit {
	g.host.Paused = isPaused
	g.permit = g.host.Permit(a)
	return g.permit
}

// retireServer sets the volumes of a server aside once its environment has become a database elsewhere.
func (g *Guard) retireServer(f Facts) {
	instance, r := cmp.Or(f.Base, f.Next), &g.host.Record
	isExternal := instance != nil && instance.Revision.External != nil
	if !r.Vacated || !isExternal || !f.Idle {
		return
	}
	if err := volumes.Retire(g.Folder, fmt.Sprint("server-", r.Number)); err != nil {
		g.Logger.Warn("cannot set the old server's volumes aside", "err", err)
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
	f := home.Folder{Inode: volumes.Inode(g.Folder.Volumes(volume)), Filled: g.Folder.HasFiles(volume)}
	if info, err := os.Stat(g.Folder.Volumes(volume)); err == nil {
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
		g.Loop.WakeAt(time.Now().Add(workspace.SurveyEvery))
	}
}

// Save syncs home.json if it has changed.
func (g *Guard) Save() error {
	r := &g.host.Record
	if info, err := os.Stat(g.Folder.Volumes()); err != nil {
		r.VolumesSince = time.Time{}
	} else if r.VolumesSince.IsZero() {
		r.VolumesSince = info.ModTime().UTC()
	}
	if r.Number > 0 {
		g.aside.survey(g.Loop, volumes.SetAside(g.Folder, r.Elsewhere()))
		g.sizes.survey(g.Loop, g.Folder)
	}
	return g.file.save(*r)
}

// Close records the final state of the volumes. All of the service's processes must have exited.
func (g *Guard) Close(base *wire.Instance) {
	g.surveyVolumes(Facts{Base: base, Activity: home.Activity{Idle: true}})
	if err := g.file.save(g.host.Record); err != nil {
		g.Logger.Warn("cannot record the state of the volumes", "err", err)
	}
}

// Sweep deletes the downloads that failed restores left behind, and erased data.
// `last` is the id of the latest rollout. Its files are kept if `active`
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
	for _, path := range volumes.Leftovers(g.Folder, spared, prepared) {
		eventloop.Start(g.Loop, func(ctx context.Context) error {
			err := g.Machine.RemoveRestored(ctx, path)
			if err != nil {
				g.Logger.Warn("cannot delete the files of a failed restore", "err", err)
			}
			return err
		})
	}
}

// Report adds the state of the environment's data to a report. The parameter cluster identifies the cluster whose orders the host obeys.
func (g *Guard) Report(r *wire.Report, cluster string) {
	if stored := g.file.stored.In(cluster); stored.Number > 0 {
		r.Home = &stored.Home
	}
	r.VolumesSince, r.SetAside = g.host.Record.VolumesSince, g.aside.sizes()
	r.VolumeBytes = g.sizes.bytes
	r.Refusal = cmp.Or(g.host.Doubt(), g.host.Loss())
	r.Problem = cmp.Or(g.host.Doubt(), r.Problem, g.folders.problem, g.host.Loss())
	if r.Step == model.Staged || r.Step == model.Prepared {
		empty := func(name string) bool { return !g.Folder.HasFiles(name) }
		r.FilledVolumes = new(strings.Join(slices.DeleteFunc(volumes.Names(g.Folder), empty), " "))
	}
}
