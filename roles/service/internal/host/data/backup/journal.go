// This file describes the journal of a service's files to the shipper, and takes its base backups.

package backup

import (
	"context"
	"fmt"
	"io"
	"math/bits"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/repository"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/journal"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/sqlite"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// journalPaths returns the folders whose changes are recorded.
func journalPaths(s model.Service) []string {
	if s.Backup.Kind == model.BackupRedis {
		return workspace.VolumePaths([]string{model.RedisVolume})
	}
	return backupPaths(s)
}

// journalOf returns a source that stays the same for all revisions with the same folders and owners.
func journalOf(w workspace.Workspace, rev model.Revision) *pglog.Source {
	job := journal.Job{Root: string(w.Folder), Paths: journalPaths(rev.Service), Copies: w.Folder.Copies()}
	image := process.ImageOf(w.Folder, rev)
	return &pglog.Source{
		ID: fmt.Sprint(job.Paths, image != nil),
		Feed: journal.Feed(func(ctx context.Context, in io.Reader, out io.Writer) error {
			return w.Machine.Journal(ctx, w.Folder, image, job, in, out)
		}),
	}
}

// copyVolumes takes a base backup of a journal. A damaged database is copied as it is, and the ordinary backup reports
// it.
func (b *Backups) copyVolumes(
	ctx context.Context, repo restic.Repository, job tasks.BackupJob, store pglog.Store, shipment *pglog.Shipment,
) (snapshot restic.Snapshot, end pglog.Position, err error) {
	defer b.databases.removeCopies()
	paths, history := journalPaths(job.Revision.Service), shipment.History()
	end, err = shipment.TakeJournalBase(ctx, store, func(files pglog.Files) error {
		b.databases.removeCopies()
		work := sqlite.Job{Paths: paths, Copies: b.Folder.Copies()}
		report, problem := b.databases.checkForBackup(ctx, job.Repository, job.Revision, work, job.Log)
		if problem != nil && len(report.Failed) == 0 {
			return problem
		}
		contents := restic.Contents{
			Paths: append(paths, folder.BaseName), Version: job.Revision.Version, Migrations: job.Repository.Migrations,
			Base: files.Tag(history),
		}
		if report.Sound+len(report.Unchecked) > 0 {
			contents.Copies, contents.SidecarNames = work.Copies, report.SidecarNames
		}
		if err = b.writeFacts(repository.BaseFacts{History: history, Databases: report.Known}); err == nil {
			snapshot, err = repo.Backup(ctx, contents)
		}
		return err
	})
	snapshot.Base.Bytes = snapshot.Bytes
	return snapshot, end, err
}

// roughly keeps the four highest bits of a size, so that a report rarely changes for it.
func roughly(bytes int64) int64 {
	if bytes < 1<<20 {
		return 0
	}
	dropped := bits.Len64(uint64(bytes)) - 4
	return bytes >> dropped << dropped
}
