// Package data assembles what protects an environment's volumes on a host. Each of its packages imports only those
// below it:
//
//	changes     finds the commits that have deleted or overwritten rows, and has package revert take them back
//	restore     checks, fills, verifies and switches the data of a restore, and runs drills
//	backup      takes dumps, snapshots, base backups and restore points, and ships the WAL or the journal
//	scratch     runs a second server without a network, and fills it by a load or a replay
//	guard       keeps the record of the home, and swaps the volumes
//	repository  opens restic and the object store
//	workspace   has the dependencies that they share
//
// The keeper's loop gives [Data] the facts about its processes and its rollout, and gets effects and one permit back.
// Backups and restores are the slow work, which runs outside of the loop.
//
// This file passes the loop's calls on.
package data

import (
	"github.com/forgeyard/forgeyard/roles/service/internal/home"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/backup"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/guard"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/repository"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/restore"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// Data holds the state of an environment's data. Only the environment's loop calls its methods, except for Run.
type Data struct {
	Guard    *guard.Guard
	Restores *restore.Restores

	workspace    workspace.Workspace
	repositories *repository.Opener
	backups      *backup.Backups
	wal          *backup.WAL
	changes      *backup.ChangeWatch
	handover     *backup.Handover
	carrier      restore.Carrier
}

// New returns a Data, which lets no process use the volumes until Advance has been called. All environments of a host
// share the slot.
func New(w workspace.Workspace, slot *restore.DrillSlot) *Data {
	changes, databases := &backup.ChangeWatch{Workspace: w}, &backup.Databases{Workspace: w}
	repositories := repository.New(w, changes.Observer)
	wal := backup.NewWAL(w, repositories)
	return &Data{
		Guard: guard.New(w), Restores: restore.New(w, repositories, wal, databases, slot),
		workspace: w, repositories: repositories, wal: wal, changes: changes,
		backups:  backup.New(w, repositories, wal, databases, changes),
		handover: backup.NewHandover(w, repositories, databases),
		carrier:  restore.Carrier{Workspace: w, Databases: databases},
	}
}

// Load reads the stored state when the keeper starts. `running` is true if the service's processes have survived from
// the previous keeper.
func (d *Data) Load(s guard.Stored, running bool) {
	d.Restores.Sweep()
	d.wal.Load()
	d.Guard.Load(s, running)
}

// Follow applies the parts of an order that concern the environment's data. It returns true if the service must not
// run with this host's copy.
func (d *Data) Follow(o *wire.Order, cluster string) (barred bool) {
	d.followBackups(o)
	return d.Guard.Follow(o, cluster)
}

func (d *Data) followBackups(o *wire.Order) {
	d.handover.Follow(o.Handover)
	d.wal.Follow(o.Log)
	d.changes.Follow(o.Interims)
}

// LeaveFleet cancels what the previous fleet has ordered, when the host changes fleets.
func (d *Data) LeaveFleet() {
	d.followBackups(new(wire.Order))
	d.Guard.LeaveFleet()
}

// Advance moves forward any restore, move or backup that is in progress. `next` is the data that the present rollout
// has prepared, or nil.
func (d *Data) Advance(f guard.Facts, next *restore.Replacement) (home.Permit, guard.Effects) {
	activity := d.Guard.Survey(f)
	if d.carrier.Advance(activity.Restore, next, d.Guard.Host().Permit(activity).Swap) {
		activity.Idle = false
	}
	if d.Guard.Host().Permit(activity).Swap == home.SwapBegin && next.DiscardsWAL() {
		d.wal.NoteSwap(activity.Restore)
	}
	effects := d.Guard.Swap(activity)
	d.wal.Settle(d.Guard.Host())
	if effects.FailRestore != "" {
		activity.Restore = ""
	}
	permit := d.Guard.Decide(activity, d.backups.Advance(f))
	d.handover.Advance(f, permit.Refusal)
	d.wal.Advance(f, permit.Runs == home.Service)
	d.changes.Advance(f, permit.Runs == home.Service)
	return permit, effects
}

// Close records the final state of the volumes. All of the service's processes must have exited.
func (d *Data) Close(base *wire.Instance) {
	d.wal.Close()
	d.Guard.Close(base)
}

// Report adds the state of the environment's data to a report. `cluster` is the one whose orders the host obeys.
func (d *Data) Report(r *wire.Report, cluster string, base *wire.Instance) {
	d.Guard.Report(r, cluster)
	d.backups.Report(r, base)
	r.Handover, r.StoredLog = d.handover.Report(), d.wal.Report()
	r.InterimDue, r.UnsavedSince = d.changes.Report()
}
