// This file takes the bases and the restore points of a PostgreSQL's log, and deletes those that have expired.

package data

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
	"github.com/forgeyard/forgeyard/transport/units"
)

const (
	// pointLimit is how long a restore point waits for the bucket before a dump is taken instead.
	pointLimit = 10 * time.Second
	// catchUpLimit is how long a base or a drill waits for the bucket.
	catchUpLimit = 10 * time.Minute
	// baseFile is the file of a base that has its baseFacts.
	baseFile = "base.json"
)

// baseFacts is what a replay must know about a base. It is a stored format.
type baseFacts struct {
	pglog.History
	Directory    string `json:"directory"` // the server's data directory, inside its container
	Architecture string `json:"architecture"`
	// Collation is empty in a base of feature version 13.
	Collation pglog.Collation `json:"collation,omitempty"`
	// The following start the server again. Image is "" if it was among the files of the release, and a base of feature
	// version 13 then lacks the Digest too.
	Image   string            `json:"image,omitempty"`
	Digest  string            `json:"digest,omitempty"`
	Run     []string          `json:"run,omitempty"`
	Args    []string          `json:"args,omitempty"`
	Volumes map[string]string `json:"volumes"`
}

// imageDigest identifies the image of a revision. It is "" until a registry's tag has been resolved.
func imageDigest(rev model.Revision) string {
	isIndex := func(f model.File) bool { return f.Name == path.Join(rev.Service.Image, "index.json") }
	if i := slices.IndexFunc(rev.Files, isIndex); i >= 0 && !rev.Pull {
		return rev.Files[i].Digest
	}
	return rev.ImageDigest
}

// openLog returns the bucket that has an environment's logs.
func (r *repositories) openLog(settings wire.Repository) (pglog.Store, error) {
	variables, err := r.variables(settings)
	if err != nil {
		return nil, err
	}
	return pglog.OpenBucket(settings.Repository, variables, settings.Of)
}

// openOwnLog asks a daemon for the secrets of the host's own log.
func (r *repositories) openOwnLog(ctx context.Context) (pglog.Store, error) {
	settings, err := r.Daemon.Log(ctx, r.Folder.Environment())
	if err != nil {
		return nil, fmt.Errorf("the secrets of the backup cannot be fetched: %w", err)
	}
	return r.openLog(settings)
}

func warn(log io.Writer, format string, args ...any) {
	_, _ = fmt.Fprintf(log, model.LogWarning+format+"\n", args...)
}

// backUpWithBase takes a backup, and a base if one is due. A base that fails has an alarm of its own.
func (b *Backups) backUpWithBase(
	ctx context.Context, repository restic.Repository, job tasks.BackupJob,
) (result *wire.BackupResult, err error) {
	if job.Stopped || !b.log.keeps(job.Repository.Backup) {
		if result, err = b.backUp(ctx, repository, job); result != nil {
			result.Log = b.surveyLeftLog(ctx, repository, job, result.Taken)
		}
		return result, err
	}
	var found wire.LogResult
	takeBase := func() {
		if !b.log.needsBase(pglog.BaseEvery) {
			return
		}
		var err error
		if found.Spans, err = b.takeBase(ctx, repository, job); err != nil {
			warn(job.Log, "%v", err)
		}
	}
	// The base comes first, because no write is safe without one. But after a recovery, only a snapshot shows to the
	// next recovery that this fleet has a history.
	if !job.Repository.Restored {
		takeBase()
	}
	if result, err = b.backUp(ctx, repository, job); result != nil && job.Repository.Restored {
		takeBase()
	}
	if result == nil {
		result = &wire.BackupResult{Repository: job.Repository.Repository}
	}
	return b.withLogResult(ctx, result, found), err
}

// runBase runs model.BackupBaseTask.
func (b *Backups) runBase(
	ctx context.Context, repository restic.Repository, job tasks.BackupJob,
) (*wire.BackupResult, error) {
	if !b.log.keeps(job.Repository.Backup) {
		return nil, errors.New("a base needs a running server whose log is stored")
	}
	spans, err := b.takeBase(ctx, repository, job)
	result := &wire.BackupResult{Repository: job.Repository.Repository}
	return b.withLogResult(ctx, result, wire.LogResult{Spans: spans}), err
}

// withLogResult adds what a task has found to its result, unless the log has no base.
func (b *Backups) withLogResult(ctx context.Context, r *wire.BackupResult, found wire.LogResult) *wire.BackupResult {
	if job, err := b.log.withBase(); err == nil {
		found.Unlogged, _ = job.receiver.Server.Unlogged(ctx) // A restore point and a replay ask again.
		found.Unlogged, r.Log = found.Unlogged[:min(len(found.Unlogged), wire.MaxUnlogged)], &found
	}
	return r
}

// takeBase returns the periods that can be restored afterwards.
func (b *Backups) takeBase(
	ctx context.Context, repository restic.Repository, job tasks.BackupJob,
) (spans []wire.LogSpan, err error) {
	var history string
	var base pglog.LastBase
	var snapshot restic.Snapshot
	store, err := b.openLog(job.Repository)
	var listing restic.Listing
	if err == nil { // This also keeps a log from beginning beside a repository that does not exist.
		listing, err = repository.List(ctx)
	}
	var stream *logJob
	if err == nil {
		stream, err = b.log.continueOrBegin(ctx)
	}
	if err == nil {
		history = stream.history
		snapshot, base, err = b.copyServer(ctx, repository, job, store, stream)
	}
	if err := b.log.concludeBase(history, base, imageDigest(job.Revision), err); err != nil {
		return nil, fmt.Errorf("the base of the log has failed: %w", err)
	}
	_, _ = fmt.Fprintf(job.Log, "== the log has a new base, %s\n", units.Bytes(base.Bytes))
	listing.Bases = append(listing.Bases, snapshot)
	if err := expireLog(ctx, repository, store, &listing, job.Repository); err != nil {
		warn(job.Log, "the log of more than seven days ago was not deleted: %v", err)
	}
	b.bases.Store(&knownBases{job.Repository.Repository, job.Repository.Of, listing})
	return surveyLog(ctx, store, listing.BasesOf(snapshot.Origin))
}

// surveyLog returns the newest periods that can be restored.
func surveyLog(ctx context.Context, store pglog.Store, bases []restic.Snapshot) (spans []wire.LogSpan, err error) {
	found, err := pglog.Survey(ctx, store, pglog.BasesOf(bases))
	for _, s := range found[max(0, len(found)-wire.MaxSpans):] {
		spans = append(spans, wire.LogSpan{Span: model.Span{From: s.From, To: s.To}, History: s.History})
	}
	return spans, err
}

// copyServer lets restic read the running server's volumes, so a base needs no room on the disk.
func (b *Backups) copyServer(
	ctx context.Context, repository restic.Repository, job tasks.BackupJob, store pglog.Store, stream *logJob,
) (snapshot restic.Snapshot, base pglog.LastBase, err error) {
	rev, history := job.Revision, stream.receiver.History
	collation, err := stream.receiver.Server.Collation(ctx)
	if err != nil {
		warn(job.Log, "the server's collation is unknown, so another image restores this base through a dump: %v", err)
	}
	base.End, err = stream.receiver.Server.TakeBase(ctx, store, history, func(files pglog.Files) error {
		if err := b.writeFacts(rev, history, files, collation); err != nil {
			return err
		}
		isDumps := func(name string) bool { return name == model.DumpsVolume }
		base.Bytes = files.Bytes
		snapshot, err = repository.Backup(ctx, restic.Contents{
			Paths:   append(volumePaths(slices.DeleteFunc(rev.Service.VolumeNames(), isDumps)), folder.BaseName),
			Exclude: pglog.Exclusions(), Reread: true, Version: rev.Version, Migrations: job.Repository.Migrations,
			Base: files.Tag(history),
		})
		return err
	})
	if err != nil {
		return snapshot, base, err
	}
	base.At = time.Now().UTC()
	ctx, cancel := context.WithTimeout(ctx, catchUpLimit)
	defer cancel()
	return snapshot, base, stream.await(ctx, base.End)
}

// writeFacts writes a file that restic can read. Only the keeper may enter the folder above it.
func (b *Backups) writeFacts(rev model.Revision, history pglog.History, files pglog.Files, c pglog.Collation) error {
	s := rev.Service
	facts := baseFacts{
		History: history, Directory: files.Directory, Architecture: runtime.GOARCH, Collation: c,
		Digest: imageDigest(rev), Run: s.Run, Args: s.Args, Volumes: s.Volumes,
	}
	if rev.Pull {
		facts.Image = s.Image
	}
	text, _ := json.Marshal(facts) // Marshal cannot fail for strings and numbers.
	dir := filepath.Join(string(b.Folder), folder.BaseName)
	if err := errors.Join(os.MkdirAll(dir, 0o755), os.Chmod(dir, 0o755)); err != nil {
		return err
	}
	return atomicfile.Write(path.Join(dir, baseFile), text, 0o644)
}

// expireLog deletes old bases with their log, unless the caller may not delete or the backups are in doubt.
func expireLog(
	ctx context.Context, repository restic.Repository, store pglog.Store, listing *restic.Listing,
	settings wire.Repository,
) error {
	if settings.Extra || settings.Problem(settings.Of) != "" {
		return nil
	}
	return pglog.Expire(ctx, repository, store, listing, settings.Origin)
}

// mark returns a position that the bucket has, after every commit so far.
func (j *logJob) mark(ctx context.Context, note string) (pglog.Target, error) {
	position, err := j.receiver.Server.Mark(ctx, note)
	if err == nil {
		err = j.await(ctx, position)
	}
	return pglog.Target{History: j.history, Position: position}, err
}

// markPoint runs model.BackupPointTask. It fails if only a dump can restore the present data.
func (b *Backups) markPoint(ctx context.Context, job tasks.BackupJob) (*wire.BackupResult, error) {
	ctx, cancel := context.WithTimeout(ctx, pointLimit)
	defer cancel()
	stream, err := b.log.withBase()
	if err != nil {
		return nil, err
	}
	tables, err := stream.receiver.Server.Unlogged(ctx)
	if err != nil {
		return nil, err
	}
	if len(tables) > 0 {
		return nil, fmt.Errorf("the log lacks the rows of the unlogged table %s", tables[0])
	}
	target, err := stream.mark(ctx, job.Repository.Note)
	if err != nil {
		return nil, err
	}
	target.Time = job.Repository.Now
	point := describeTarget(target, job.Revision.Version)
	_, _ = fmt.Fprintf(job.Log, "== the restore point is %s\n", point.ID)
	return &wire.BackupResult{Repository: job.Repository.Repository, Log: &wire.LogResult{Point: point}}, nil
}
