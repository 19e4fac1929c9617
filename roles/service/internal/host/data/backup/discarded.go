// This file backs up the data that a restore has set aside, and deletes it a week later.

package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/repository"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// savedFolder records that the repository has listed a complete snapshot of a folder that was set aside. It is a
// stored format. A folder without such a record is never deleted.
type savedFolder struct {
	Rollout  string    `json:"rollout"`
	Snapshot string    `json:"snapshot"`
	At       time.Time `json:"at"`
}

func (b *Backups) backUpDiscarded(
	ctx context.Context, repo restic.Repository, job tasks.BackupJob,
) (*wire.BackupResult, error) {
	settings, began := job.Repository, time.Now()
	rollout := filepath.Base(settings.Discarded.Rollout)
	if end, found := b.discardedInLog(ctx, repo, job, rollout); found {
		b.recordSaved(rollout, end.ID)
		return &wire.BackupResult{Repository: settings.Repository, Taken: end, Took: time.Since(began)}, nil
	}
	contents, err := b.discardedFiles(ctx, job, rollout)
	if err != nil {
		return nil, err
	}
	contents.Version, contents.Migrations = settings.Discarded.Version, settings.Migrations
	contents.DiscardedBy, contents.Extra, contents.Reread = rollout, true, true
	taken, err := repo.Backup(ctx, contents)
	if err != nil {
		return nil, err
	}
	// The baseline 0 keeps the size from raising an alarm.
	outcome, err := restic.Conclude(ctx, repo, taken, restic.Retention{Baseline: new(int64), Wait: true})
	if len(outcome.Snapshots) == 0 {
		return nil, err
	}
	b.recordSaved(rollout, taken.ID)
	result := &wire.BackupResult{
		Repository: settings.Repository, Taken: repository.Describe(taken), Took: time.Since(began),
	}
	result.Snapshots, result.Older = describeNewest(outcome.Snapshots)
	return result, nil
}

// discardedFiles returns the files that hold the data which a restore has replaced. It dumps an external database.
func (b *Backups) discardedFiles(
	ctx context.Context, job tasks.BackupJob, rollout string,
) (c restic.Contents, err error) {
	if job.Revision.External != nil {
		c = restic.Contents{Paths: workspace.VolumePaths(job.Revision.Service.Backup.Copies()), Dump: true}
		_, err = b.dump(ctx, job, c.Paths)
		return c, err
	}
	aside := b.Folder.SetAside(rollout)
	c.Paths = workspace.PresentPaths(folder.Folder(aside))
	if len(c.Paths) == 0 {
		return c, fmt.Errorf("the folder %s is gone or empty", aside)
	}
	c.Root, err = filepath.Rel(string(b.Folder), aside)
	return c, err
}

// discardedInLog returns the end of the log that has all of the discarded data, if the bucket has such a log.
func (b *Backups) discardedInLog(
	ctx context.Context, repo restic.Repository, job tasks.BackupJob, rollout string,
) (end model.Snapshot, found bool) {
	target, found := b.wal.replacedBy(rollout)
	if !found {
		return end, false
	}
	target.Time = job.Repository.Discarded.At
	request := repository.Request{Settings: job.Repository, Target: restorepoint.Named(target.ID())}
	_, err := b.repositories.Choose(ctx, repo, request)
	end = repository.DescribeMoment(target, job.Repository.Discarded.Version)
	end.DiscardedBy = rollout
	return end, err == nil
}

func (b *Backups) recordSaved(rollout, snapshot string) {
	if err := (savedFolder{Rollout: rollout, Snapshot: snapshot, At: time.Now()}).write(b.Folder); err != nil {
		b.Logger.Warn("cannot record the backup of the discarded data, so its folder stays", "err", err)
	}
}

// write stores the record, unless the data is a database elsewhere, which has no folder.
func (s savedFolder) write(f folder.Folder) error {
	if _, err := os.Lstat(f.SetAside(s.Rollout)); err != nil {
		return nil
	}
	text, _ := json.Marshal(s) // Marshal cannot fail for strings and the present time.
	return errors.Join(os.MkdirAll(f.SavedAside(), 0o700), atomicfile.Write(f.SavedAside(s.Rollout), text, 0o600))
}

// savedFolders returns the records that can be read.
func savedFolders(f folder.Folder) (all []savedFolder) {
	entries, _ := os.ReadDir(f.SavedAside()) // A missing folder counts as empty.
	for _, entry := range entries {
		var s savedFolder
		text, err := os.ReadFile(f.SavedAside(entry.Name()))
		if err == nil && json.Unmarshal(text, &s) == nil && s.Rollout == entry.Name() {
			all = append(all, s)
		}
	}
	return all
}

// deleteSaved deletes each folder whose backup is old enough, and is a moment or still among the listed snapshots.
func (b *Backups) deleteSaved(ctx context.Context, job tasks.BackupJob, listed []restic.Snapshot) {
	for _, s := range savedFolders(b.Folder) {
		isItsBackup := func(snapshot restic.Snapshot) bool { return snapshot.Is(s.Snapshot) }
		isSaved := model.IsMoment(s.Snapshot) || slices.ContainsFunc(listed, isItsBackup)
		if time.Since(s.At) < wire.AsideStays || !isSaved {
			continue
		}
		dir := b.Folder.SetAside(s.Rollout)
		err := b.Machine.RemoveRestored(ctx, dir)
		if err == nil {
			_, _ = fmt.Fprintf(job.Log, "== %s is deleted, seven days after its backup %s\n", dir, s.Snapshot)
			err = os.Remove(b.Folder.SavedAside(s.Rollout))
		}
		if err != nil {
			b.Logger.Warn("cannot delete the data that a restore has set aside", "err", err)
		}
	}
}

// dropExpired is like deleteSaved for the replaced databases elsewhere. It returns the restores whose database is gone.
func (b *Backups) dropExpired(ctx context.Context, job tasks.BackupJob, listed []restic.Snapshot) (dropped []string) {
	for _, s := range job.Repository.Expired {
		isItsBackup := func(snapshot restic.Snapshot) bool { return snapshot.Is(s.Snapshot) }
		if job.Revision.External == nil || !slices.ContainsFunc(listed, isItsBackup) {
			continue
		}
		db, err := b.OpenExternal(job.Revision)
		if err == nil {
			_, err = b.RunExternal(ctx, job, db, db.DropAside(s.Rollout))
		}
		if err != nil {
			_, _ = fmt.Fprintf(job.Log, "== the database that a restore has replaced stays for now: %v\n", err)
			continue
		}
		_, _ = fmt.Fprintf(job.Log, "== the database %s is dropped; its rows are in the snapshot %.8s\n",
			db.Aside(s.Rollout), s.Snapshot)
		dropped = append(dropped, s.Rollout)
	}
	return dropped
}
