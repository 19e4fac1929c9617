// This file takes the bases and the restore points of a PostgreSQL's log, and deletes those that have expired.

package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/repository"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
	"github.com/forgeyard/forgeyard/transport/units"
)

// pointLimit is how long a restore point waits for the bucket before a dump is taken instead.
const pointLimit = 10 * time.Second

// backUpWithBase takes a backup, and a base if one is due. A base that fails has an alarm of its own.
func (b *Backups) backUpWithBase(
	ctx context.Context, repo restic.Repository, job tasks.BackupJob,
) (result *wire.BackupResult, err error) {
	if job.Stopped || !b.wal.Keeps(job.Repository.Backup) {
		if result, err = b.backUp(ctx, repo, job); result != nil {
			result.Log = b.surveyLeftLog(ctx, repo, job, result.Taken)
		}
		return result, err
	}
	var found wire.LogResult
	takeBase := func() {
		if isDue, _ := b.wal.shipper.IsBaseDue(pglog.BaseEvery); !isDue {
			return
		}
		var err error
		if found.Spans, err = b.takeBase(ctx, repo, job); err != nil {
			workspace.Warn(job.Log, "%v", err)
		}
	}
	// The base comes first, because no write is safe without one. But after a recovery, only a snapshot shows to the
	// next recovery that this fleet has a history.
	if !job.Repository.Restored {
		takeBase()
	}
	if result, err = b.backUp(ctx, repo, job); result != nil && job.Repository.Restored {
		takeBase()
	}
	if result == nil {
		result = &wire.BackupResult{Repository: job.Repository.Repository}
	}
	return b.withLogResult(ctx, result, found), err
}

// runBase runs model.BackupBaseTask.
func (b *Backups) runBase(
	ctx context.Context, repo restic.Repository, job tasks.BackupJob,
) (*wire.BackupResult, error) {
	if !b.wal.Keeps(job.Repository.Backup) {
		return nil, errors.New("a base backup needs a running server whose WAL is stored")
	}
	spans, err := b.takeBase(ctx, repo, job)
	result := &wire.BackupResult{Repository: job.Repository.Repository}
	return b.withLogResult(ctx, result, wire.LogResult{Spans: spans}), err
}

// withLogResult adds what a task has found to its result, unless the log has no base.
func (b *Backups) withLogResult(ctx context.Context, r *wire.BackupResult, found wire.LogResult) *wire.BackupResult {
	if shipment, err := b.wal.Running(); err == nil && shipment.History().IsJournal {
		r.Log = &found
	} else if err == nil {
		b.wal.LearnRelations(ctx)
		found.Unlogged, _ = shipment.Server().Unlogged(ctx)       // A restore point and a replay ask again.
		found.Settings, _ = shipment.Server().SettingsDigest(ctx) // The next backup asks again.
		found.Unlogged, r.Log = found.Unlogged[:min(len(found.Unlogged), wire.MaxUnlogged)], &found
	}
	return r
}

// takeBase returns the periods that can be restored afterwards.
func (b *Backups) takeBase(ctx context.Context, repo restic.Repository, job tasks.BackupJob) ([]wire.LogSpan, error) {
	store, err := b.repositories.OpenWAL(job.Repository)
	if err != nil {
		return nil, b.wal.shipper.FailBase(err)
	}
	taken, err := b.wal.shipper.TakeBase(ctx, pglog.BaseJob{
		Repository: repo, Store: store, Expires: mayExpire(job.Repository),
		Copy: func(ctx context.Context, shipment *pglog.Shipment) (restic.Snapshot, pglog.Position, error) {
			if shipment.History().IsJournal {
				return b.copyVolumes(ctx, repo, job, store, shipment)
			}
			return b.copyServer(ctx, repo, job, store, shipment)
		},
	})
	if err != nil {
		return nil, err
	}
	_, _ = fmt.Fprintf(job.Log, "== a new base backup is stored, %s\n", units.Bytes(taken.Snapshot.Base.Bytes))
	if taken.Unexpired != nil {
		workspace.Warn(job.Log, "the changes of more than seven days ago were not deleted: %v", taken.Unexpired)
	}
	b.repositories.Remember(job.Repository, taken.Listing)
	found, err := b.wal.shipper.Survey(ctx, taken.Listing, store, taken.Snapshot.Origin)
	return newestSpans(found), err
}

// newestSpans returns as many periods as a result may have.
func newestSpans(found []restorepoint.Period) (spans []wire.LogSpan) {
	for _, s := range found[max(0, len(found)-wire.MaxSpans):] {
		spans = append(spans, wire.LogSpan{Span: model.Span{From: s.From, To: s.To}, History: s.History})
	}
	return spans
}

// copyServer lets restic read the running server's volumes, so a base needs no room on the disk.
func (b *Backups) copyServer(
	ctx context.Context, repo restic.Repository, job tasks.BackupJob, store pglog.Store, shipment *pglog.Shipment,
) (snapshot restic.Snapshot, end pglog.Position, err error) {
	rev, history := job.Revision, shipment.History()
	collation, err := shipment.Server().Collation(ctx)
	if err != nil {
		workspace.Warn(job.Log,
			"the server's collation is unknown, so another image restores this base backup through a dump: %v", err)
	}
	needs, err := shipment.Server().Needs(ctx)
	if err == nil {
		err = checkTablespaces(ctx, shipment.Server(), rev.Service)
	}
	if err != nil {
		return snapshot, 0, err
	}
	end, err = shipment.Server().TakeBase(ctx, store, history, func(files pglog.Files) error {
		if err := b.writeFacts(serverFacts(rev, history, files, collation, needs)); err != nil {
			return err
		}
		isDumps := func(name string) bool { return name == model.DumpsVolume }
		snapshot, err = repo.Backup(ctx, restic.Contents{
			Paths: append(
				workspace.VolumePaths(slices.DeleteFunc(rev.Service.VolumeNames(), isDumps)), folder.BaseName),
			Exclude: pglog.Exclusions(), Reread: true, Version: rev.Version, Migrations: job.Repository.Migrations,
			Base: files.Tag(history),
		})
		return err
	})
	return snapshot, end, err
}

// checkTablespaces returns an error if a base backup would lack some tables.
func checkTablespaces(ctx context.Context, server pglog.Server, s model.Service) error {
	all, err := server.Tablespaces(ctx)
	for _, t := range repository.Unkept(all, s) {
		if t.HasTables {
			return fmt.Errorf("the tablespace %s is in %s, which a base backup does not copy; move its tables "+
				"to one in a volume other than %s", t.Name, t.Folder, model.DumpsVolume)
		}
	}
	return err
}

func serverFacts(
	rev model.Revision, history pglog.History, files pglog.Files, c pglog.Collation, needs pglog.Needs,
) repository.BaseFacts {
	s := rev.Service
	facts := repository.BaseFacts{
		History: history, Directory: files.Directory, Architecture: runtime.GOARCH, Collation: c, Needs: needs,
		Digest: repository.ImageDigest(rev), Run: s.Run, Args: s.Args, Volumes: s.Volumes,
	}
	if rev.Pull {
		facts.Image = s.Image
	}
	return facts
}

// writeFacts writes a file that restic can read. Only the keeper may enter the folder above it.
func (b *Backups) writeFacts(facts repository.BaseFacts) error {
	text, _ := json.Marshal(facts) // Marshal cannot fail for strings and numbers.
	dir := filepath.Join(string(b.Folder), folder.BaseName)
	if err := errors.Join(os.MkdirAll(dir, 0o755), os.Chmod(dir, 0o755)); err != nil {
		return err
	}
	return atomicfile.Write(path.Join(dir, repository.BaseFile), text, 0o644)
}

// mayExpire reports whether the caller may delete, and the backups are in no doubt.
func mayExpire(settings wire.Repository) bool {
	return !settings.Extra && settings.Problem(settings.Of) == ""
}

// markPoint runs model.BackupPointTask. It fails if only a dump can restore the present data.
func (b *Backups) markPoint(ctx context.Context, job tasks.BackupJob) (*wire.BackupResult, error) {
	ctx, cancel := context.WithTimeout(ctx, pointLimit)
	defer cancel()
	shipment, err := b.wal.Running()
	if err != nil {
		return nil, err
	}
	if p := b.wal.shipper.Progress(); p.HasGap {
		return nil, errors.New(p.Problem)
	}
	if !shipment.History().IsJournal {
		tables, err := shipment.Server().Unlogged(ctx)
		if err != nil {
			return nil, err
		}
		if len(tables) > 0 {
			return nil, fmt.Errorf("the WAL lacks the rows of the unlogged table %s", tables[0])
		}
		b.wal.LearnRelations(ctx) // The migration may drop a new table.
	}
	target, err := Mark(ctx, shipment, job.Repository.Note)
	if err != nil {
		return nil, err
	}
	target.Time = job.Repository.Now
	point := repository.DescribeMoment(target, job.Revision.Version)
	_, _ = fmt.Fprintf(job.Log, "== the restore point is %s\n", point.ID)
	return &wire.BackupResult{Repository: job.Repository.Repository, Log: &wire.LogResult{Point: point}}, nil
}

// surveyLeftLog finds the end of the log from before env replicate. It returns nil except for the first snapshot that
// is taken elsewhere.
func (b *Backups) surveyLeftLog(
	ctx context.Context, repo restic.Repository, job tasks.BackupJob, taken model.Snapshot,
) *wire.LogResult {
	settings := job.Repository
	if taken.Database == "" || settings.Last.ID == "" || settings.Last.Database != "" || !settings.TakesLog() {
		return nil
	}
	var found []restorepoint.Period
	listing, listErr := repo.List(ctx)
	store, err := b.repositories.OpenWAL(settings)
	if err = errors.Join(listErr, err); err == nil {
		found, err = pglog.Survey(ctx, listing, store, settings.Origin)
	}
	if err != nil {
		workspace.Warn(job.Log, "the status may show too early an end of the former server's WAL: %v", err)
		return nil
	}
	return &wire.LogResult{Spans: newestSpans(found)}
}

// expireOwnLog deletes the log from before env replicate, once all of it is older than the retention.
func (b *Backups) expireOwnLog(ctx context.Context, repo restic.Repository, job tasks.BackupJob) {
	settings := job.Repository
	if job.Revision.External == nil || !settings.TakesLog() || settings.Restored || !mayExpire(settings) {
		return
	}
	listing, err := repo.List(ctx)
	if err != nil || len(listing.Bases) == 0 { // The check that follows reports the error.
		return
	}
	store, err := b.repositories.OpenWAL(settings)
	if err == nil {
		err = pglog.Expire(ctx, repo, store, &listing, settings.Origin)
	}
	if err != nil {
		workspace.Warn(job.Log, "the changes of more than seven days ago were not deleted: %v", err)
	}
}
