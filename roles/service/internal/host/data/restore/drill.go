// This file implements the drill, which restores the newest snapshot into a scratch folder, starts the live revision there, and checks it.
// It then does the same with the log of a PostgreSQL, or with the journal of files.
//
// It calls the steps of a real restore, in the scratch folder.

package restore

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/backup"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/repository"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/scratch"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/sqlite"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/units"
)

const (
	// drillSpare is the disk space that a drill leaves to the live services.
	drillSpare = 512 << 20
	// drillDownload names the download, as a rollout's id does in a restore.
	drillDownload = "drill"
)

// drillPlan is what a drill needs to know about the location of the data.
type drillPlan struct {
	rev      model.Revision // runs in the scratch folder
	fillerOf func(model.Snapshot) scratch.Filler
	// unproved says why even a drill without a failure does not pass, or is "".
	unproved tasks.Skipped
}

// drill is one run of the task model.BackupDrillTask.
type drill struct {
	scratch.Server
	restores *Restores
	job      tasks.BackupJob
	plan     drillPlan
	proof    *model.DrillProof // what the steps so far have shown
}

// Drill runs a drill, and deletes its files. It returns a tasks.Skipped if the drill has shown nothing about the
// backup. It does not take the lock of the backups, so it delays none.
func (r *Restores) Drill(ctx context.Context, job tasks.BackupJob) (*wire.BackupResult, error) {
	result := &wire.BackupResult{Repository: job.Repository.Repository}
	if obstacle := job.Revision.Service.DrillObstacle(); obstacle != "" {
		return result, tasks.Skipped(obstacle)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	leave, err := r.slot.enter(ctx, r.Folder.Environment(), cancel)
	if err != nil {
		return result, err
	}
	defer leave()
	plan, err := r.planDrill(ctx, job)
	if err != nil {
		return result, err
	}
	job.Revision = plan.rev
	began, proof := time.Now(), new(model.DrillProof)
	inScratch := func(steps func(drill) error) error {
		s, release := r.scratch.Open(scratch.Job{
			Name: job.Task, Rev: job.Revision, Log: job.Log, Until: job.Until, Spare: drillSpare, Cancel: cancel,
		})
		defer release()
		d, killsBefore := drill{Server: s, restores: r, job: job, plan: plan, proof: proof}, r.Machine.Memory().Kills
		err := d.prepare(ctx)
		if err == nil {
			err = steps(d)
		}
		if err != nil {
			return d.judge(ctx, err, killsBefore)
		}
		return nil
	}
	var snapshot model.Snapshot
	err = inScratch(func(d drill) (err error) {
		snapshot, err = d.run(ctx)
		return err
	})
	if err == nil && r.wal.Keeps(job.Repository.Backup) {
		err = inScratch(func(d drill) error { return d.replay(ctx) })
	}
	if err == nil && snapshot.Database != "" && plan.unproved == "" {
		err = inScratch(func(d drill) error { return d.replayOfFleet(ctx, snapshot) })
	}
	if err != nil {
		return result, err
	}
	if plan.unproved != "" {
		return result, plan.unproved
	}
	result.Drill = &model.Drill{Snapshot: snapshot, Took: model.Duration(time.Since(began)), Proof: proof}
	return result, nil
}

// judge tells a drill that has failed from one that has lacked room or was stopped.
func (d drill) judge(ctx context.Context, err error, killsBefore int) error {
	if skipped, ok := errors.AsType[tasks.Skipped](context.Cause(ctx)); ok {
		return skipped
	}
	if lack := d.Lack(0, 0); lack != nil {
		return lack
	}
	if d.RanOutOfMemory(killsBefore) {
		return tasks.Skipped("the host ran out of memory")
	}
	return err
}

func (d drill) prepare(ctx context.Context) error {
	if err := d.Lack(0, wire.ScratchMemory); err != nil {
		return err
	}
	d.Loop.Go(func() { d.WatchRoom(ctx) })
	if err := d.Create(); err != nil {
		return tasks.Skipped("its folder cannot be created: " + err.Error())
	}
	return nil
}

// replay restores the log from its newest base up to the present.
func (d drill) replay(ctx context.Context) (err error) {
	shipment, err := d.restores.wal.Running()
	if err != nil { // That has an alarm of its own if it lasts.
		workspace.Warn(d.job.Log, "the WAL was not replayed: %v", err)
		return nil
	}
	marking, cancel := context.WithTimeout(ctx, pglog.CatchUpLimit)
	defer cancel()
	target, err := backup.Mark(marking, shipment, "")
	// Without a position the server has not answered, and a deployment may be restarting it.
	for err != nil && target.Position == 0 && !shipment.HasStopped() && backoff.Sleep(marking, time.Second) == nil {
		target, err = backup.Mark(marking, shipment, "")
	}
	if shipment.HasStopped() {
		return tasks.Skipped("the server has stopped before its WAL was replayed")
	}
	if err != nil {
		return fmt.Errorf("the continuous backup does not reach the present: %w", err)
	}
	target.Time = time.Now()
	var catalogue *repository.Catalogue
	var m repository.Choice
	defer func() {
		if err != nil && m.IsMoment() {
			catalogue.NoteFailure(m, err)
		}
	}()
	var replayed Replacement
	d.KeepsFiles = true
	settings, rev := d.job.Repository, d.job.Revision
	err = d.restores.repositories.Use(settings, rev, model.BackupDrillTask, d.job.Log, func(
		repo restic.Repository,
	) (err error) {
		request := repository.Request{
			Settings: settings, Target: restorepoint.Named(target.ID()), Journal: shipment.History().IsJournal,
		}
		if catalogue, err = d.restores.repositories.ReadCatalogue(ctx, repo, request); err == nil {
			m, err = catalogue.Choose(ctx, repo)
		}
		if err != nil {
			return fmt.Errorf("the continuous backup does not reach the present: %w", err)
		}
		if err := d.Lack(scratch.Needs(m.Snapshot, rev.Service, 0)); err != nil {
			return err
		}
		if replayed.choice.Choice = m; m.Point.IsJournal {
			d.Note("replaying the journal onto the base backup %s", m.Stored.ShortID())
			_, err = d.restores.layJournal(ctx, repo, rev, d.Folder.Restoring(drillDownload), &replayed)
			return err
		}
		_, err = layMoment(ctx, d.Server, repo, scratch.Moment{Choice: m}, &replayed, d.restores.settingsReader(rev))
		return err
	})
	if err != nil {
		return err
	}
	for _, warning := range replayed.warnings {
		d.Note("%s", warning)
	}
	d.plan.fillerOf, d.KeepsFiles = scratch.FillerOf, false
	if m.Point.IsJournal {
		err = d.prove(ctx, replayed.Snapshot)
	} else {
		err = d.WhileServing(ctx, func(ctx context.Context) error { return d.loadAndCheck(ctx, replayed.Snapshot) })
	}
	d.proof.Replayed = err == nil
	return err
}

func (d drill) run(ctx context.Context) (snapshot model.Snapshot, err error) {
	// restic reads without a lock, so a backup or a check may delete a file meanwhile. Only a second failure counts.
	if snapshot, err = d.download(ctx); err != nil && ctx.Err() == nil && !errors.As(err, new(tasks.Skipped)) {
		d.Note("the download is repeated: %v", err)
		snapshot, err = d.download(ctx)
	}
	if err == nil {
		err = d.prove(ctx, snapshot)
	}
	d.proof.Started, d.proof.Loaded = d.job.Revision.Service.DrillStarts(), snapshot.Dump
	d.proof.Checked = len(dumps.Checks(d.job.Revision.Service, snapshot)) > 0
	return snapshot, err
}

// prove puts a download in place, and checks it.
func (d drill) prove(ctx context.Context, snapshot model.Snapshot) error {
	err := volumes.Swap(d.Folder, drillDownload)
	if err == nil {
		d.proof.SQLite, err = d.checkDatabases(ctx)
	}
	switch {
	case err != nil:
		return err
	case !d.job.Revision.Service.DrillStarts():
		return d.loadAndCheck(ctx, snapshot)
	}
	return d.WhileServing(ctx, func(ctx context.Context) error { return d.loadAndCheck(ctx, snapshot) })
}

func (d drill) download(ctx context.Context) (snapshot model.Snapshot, err error) {
	settings, rev := d.job.Repository, d.job.Revision
	err = d.restores.repositories.Use(settings, rev, model.BackupDrillTask, d.job.Log, func(
		repo restic.Repository,
	) error {
		request := repository.Request{Settings: settings, Target: restorepoint.LastBackup(), SnapshotsOnly: true}
		catalogue, err := d.restores.repositories.ReadCatalogue(ctx, repo, request)
		if err != nil {
			return err
		}
		plan, err := catalogue.Choose(ctx, repo)
		// A second lineage or a doubt has an alarm of its own.
		if _, isListed := catalogue.Listing.Find(settings.Last.ID); err != nil && isListed {
			catalogue.Target = restorepoint.Named(settings.Last.ID)
			plan, err = catalogue.Choose(ctx, repo)
		}
		chosen := plan.Stored
		if err == nil && chosen.Bytes == 0 {
			chosen.Bytes, err = repo.Size(ctx, chosen.ID)
		}
		if err != nil {
			return err
		}
		snapshot = repository.Describe(chosen)
		if err := checkFits(snapshot, rev, true); err != nil {
			return err
		}
		if err := d.Lack(scratch.Needs(snapshot, rev.Service, volumes.Size(d.Live.Volumes()))); err != nil {
			return err
		}
		d.Note("downloading the snapshot %s, %s", snapshot.Summary(), units.Bytes(snapshot.Bytes))
		return d.restores.repositories.Download(ctx, repo, snapshot.ID, d.Folder.Restoring(drillDownload))
	})
	if err == nil {
		err = checkDownload(d.Folder.Restoring(drillDownload), snapshot, rev.Service, false)
	}
	return snapshot, err
}

func (d drill) loadAndCheck(ctx context.Context, snapshot model.Snapshot) error {
	rev := d.job.Revision
	p := Replacement{Snapshot: snapshot, filler: d.plan.fillerOf(snapshot)}
	if dumps.HasPasswords(rev.Service) {
		p.server.passwords.source = dumps.FromSnapshot
	}
	if p.NeedsFinish() {
		d.Note("loading")
		if err := fillWithPasswords(ctx, d.Workspace, rev, &p, new(output.Tail)); err != nil {
			return err
		}
	}
	return d.Check(ctx, dumps.Checks(rev.Service, snapshot))
}

// checkDatabases checks the databases that a drill has downloaded, and returns how many are sound.
func (d drill) checkDatabases(ctx context.Context) (int, error) {
	paths := workspace.AllPaths(d.Folder)
	if !backup.MayHaveDatabases(d.Folder, paths) {
		return 0, nil
	}
	d.Note("checking SQLite")
	known, hasList := backup.KnownDatabases(d.Live)
	job := sqlite.Job{Paths: paths, Thorough: true, Known: known, Strict: !hasList}
	databases := &backup.Databases{Workspace: d.Workspace}
	report, err := databases.Run(ctx, d.job.Revision, job, d.job.Log)
	return report.Sound, err
}
