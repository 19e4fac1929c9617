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
)

const baseFile, factsFile = "base.tar", "forgeyard-base.json"

// baseFacts is what a replay must know about a base. It is a stored format.
type baseFacts struct {
	pglog.History
	Database  string `json:"database"` // the fleet's own
	Superuser string `json:"superuser"`
}

// takenBase is the outcome of an attempt to take a base.
type takenBase struct {
	base  pglog.LastBase
	spans []pglog.Span // what can be restored afterwards
	err   error
}

// takeBase streams the primary's files into restic, so it needs no room on the disk. It then deletes what has expired.
func (s *service) takeBase(ctx context.Context, receiver *pglog.Receiver, backup row) (t takenBase) {
	ctx, cancel := context.WithTimeout(ctx, timeLimit)
	defer cancel()
	repo, err := s.storedRepository(ctx)
	if err != nil {
		return takenBase{err: err}
	}
	client, err := repo.client(&s.restic, filepath.Join(s.workDir(), "log"))
	if err != nil {
		return takenBase{err: err}
	}
	client.Origin = backup.Results.Origin
	listing, err := client.List(ctx) // A backup would wait much longer for a repository that is away.
	if err != nil {
		return takenBase{err: err}
	}
	store, err := s.openLog(ctx)
	if err != nil {
		return takenBase{err: err}
	}
	head, err := s.factsEntry(ctx, receiver.History)
	if err != nil {
		return takenBase{err: err}
	}
	t.base.End, err = receiver.Server.StreamBase(ctx, store, receiver.History, func(f pglog.Files, r io.Reader) error {
		taken, err := client.Backup(ctx, restic.Contents{
			Paths: []string{baseFile}, Input: io.MultiReader(head, r), Version: s.cfg.Build,
			Base: f.Tag(receiver.History),
		})
		t.base.Bytes, listing.Bases = f.Bytes, append(listing.Bases, taken)
		return err
	})
	if err == nil {
		t.base.At, err = time.Now().UTC(), receiver.Await(ctx, t.base.End)
	}
	if err != nil {
		return takenBase{err: err}
	}
	if isSound := backup.Results.Problem == "" && backup.Results.Damage == ""; isSound && !backup.KeepAll {
		if err := pglog.Expire(ctx, client, store, &listing, client.Origin); err != nil {
			s.host.Logger.Warn("the fleet's log of more than seven days ago was not deleted", "error", err)
		}
	}
	t.spans, t.err = pglog.Survey(ctx, store, pglog.BasesOf(listing.LineOf(client.Origin)))
	return t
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
