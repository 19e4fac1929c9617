// This file takes a base of the log of the fleet's Patroni, which is a snapshot with one file:
//
//	base.tar  the server's data directory, preceded by the baseFacts as forgeyard-base.json

package fleetbackup

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"path/filepath"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
)

const baseFile, factsFile = "base.tar", "forgeyard-base.json"

// baseFacts is what a replay must know about a base. It is a stored format.
type baseFacts struct {
	pglog.History
	Database  string `json:"database"` // the fleet's own
	Superuser string `json:"superuser"`
}

// streamPatience is how long a base backup waits for the first piece of its stream.
const streamPatience = 2 * time.Minute

// takeBase takes a base backup, and deletes what has expired. It returns what can be restored afterwards, or nil. The
// shipper reports a failure.
func (s *service) takeBase(ctx context.Context, shipper *pglog.Shipper, backup row) []restorepoint.Period {
	ctx, cancel := context.WithTimeout(ctx, timeLimit)
	defer cancel()
	job, err := s.baseJob(ctx, backup)
	if err != nil {
		_ = shipper.FailBase(err)
		return nil
	}
	taken, err := shipper.TakeBase(ctx, job)
	if err != nil {
		return nil
	}
	if taken.Unexpired != nil {
		s.host.Logger.Warn("the fleet's log of more than seven days ago was not deleted", "error", taken.Unexpired)
	}
	return s.survey(ctx, shipper, backup)
}

// survey lists the bucket, and returns what can be restored, or nil.
func (s *service) survey(ctx context.Context, shipper *pglog.Shipper, backup row) (spans []restorepoint.Period) {
	ctx, cancel := context.WithTimeout(ctx, timeLimit)
	defer cancel()
	var listing restic.Listing
	job, err := s.baseJob(ctx, backup)
	if err == nil {
		listing, err = job.Repository.List(ctx)
	}
	if err == nil {
		spans, err = shipper.Survey(ctx, listing, job.Store, backup.Results.Origin.WithWholeAncestors())
	}
	if err != nil {
		s.host.Logger.Warn("cannot list which moments of the fleet's log can be restored", "error", err)
	}
	return spans
}

func (s *service) baseJob(ctx context.Context, backup row) (job pglog.BaseJob, err error) {
	repo, err := s.storedRepository(ctx)
	if err != nil {
		return job, err
	}
	client, err := repo.client(&s.restic, filepath.Join(s.workDir(), "log"))
	if err != nil {
		return job, err
	}
	client.Origin = backup.Results.Origin
	if job.Store, err = s.openLog(ctx); err != nil {
		return job, err
	}
	isSound := backup.Results.Problem == "" && backup.Results.Damage == ""
	job.Repository, job.Expires = client, isSound && !backup.KeepAll
	job.Copy = func(ctx context.Context, shipment *pglog.Shipment) (restic.Snapshot, pglog.Position, error) {
		return s.copyServer(ctx, client, job.Store, shipment)
	}
	return job, nil
}

// copyServer streams the primary's files into restic, so it needs no room on the disk.
func (s *service) copyServer(
	ctx context.Context, client restic.Client, store pglog.Store, shipment *pglog.Shipment,
) (snapshot restic.Snapshot, end pglog.Position, err error) {
	history := shipment.History()
	streaming, cancel := context.WithTimeout(ctx, streamPatience)
	defer cancel()
	if err := shipment.Await(streaming, history.Start); err != nil {
		return snapshot, 0, err
	}
	head, err := s.factsEntry(ctx, history)
	if err != nil {
		return snapshot, 0, err
	}
	end, err = shipment.Server().StreamBase(ctx, store, history, func(f pglog.Files, r io.Reader) (err error) {
		snapshot, err = client.Backup(ctx, restic.Contents{
			Paths: []string{baseFile}, Input: io.MultiReader(head, r), Version: s.cfg.Build, Base: f.Tag(history),
		})
		return err
	})
	return snapshot, end, err
}

// factsEntry returns the start of a tar archive, with the facts of a history's base.
func (s *service) factsEntry(ctx context.Context, h pglog.History) (io.Reader, error) {
	const factsSQL = "SELECT current_database()::text, rolname::text FROM pg_roles WHERE oid = 10"
	facts := baseFacts{History: h}
	if err := s.host.Store.QueryRow(ctx, factsSQL).Scan(&facts.Database, &facts.Superuser); err != nil {
		return nil, err
	}
	text, _ := json.Marshal(facts) // Marshal cannot fail for strings and numbers.
	var entry bytes.Buffer
	archive := tar.NewWriter(&entry)
	header := tar.Header{Name: factsFile, Mode: 0o600, Size: int64(len(text)), ModTime: time.Now()}
	if err := archive.WriteHeader(&header); err != nil {
		return nil, err
	}
	_, err := archive.Write(text)
	return &entry, errors.Join(err, archive.Flush())
}
