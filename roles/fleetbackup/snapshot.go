// This file chooses a snapshot, downloads it into a folder, and verifies it.

package fleetbackup

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/migrations"
	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
)

// Snapshot is a verified backup in a local folder.
type Snapshot struct {
	model.FleetSnapshot
	Platform   string         // Platform is the binary's platform, such as linux/amd64.
	PostgreSQL int            // the major version of pg_dump
	Generation fsm.Generation // the highest generation in any snapshot of this fleet
	Others     string         // Others describes the most recent backups other than this one.
	Newer      string         // the id of the fleet's newest snapshot, or "" if this snapshot is the newest
	Position   Position

	Raft, Folder, SecretKeys []byte
	Binary                   string // Binary is the path of the fetched binary.

	client   restic.Client
	manifest manifest
}

// Fetch downloads a fleet backup into dir, leaving out the artifact store's files. If id is empty, it
// uses the fleet's newest backup. It does not write to the restic repository.
func (r Repository) Fetch(ctx context.Context, fleet fsm.ClusterID, id, dir string) (s Snapshot, err error) {
	if s.client, err = r.client(new(restic.Program), dir); err != nil {
		return s, err
	}
	listing, err := s.client.List(ctx)
	if err != nil {
		return s, err
	}
	catalogue, err := r.catalogue(ctx, &listing, fleet.String())
	if err != nil {
		return s, err
	}
	if err := s.choose(listing, catalogue, fleet.String(), id); err != nil {
		return s, err
	}
	if err = s.fetch(ctx, stateDir); err == nil {
		err = s.readState()
	}
	return s, s.unusable(err)
}

// catalogue returns the restore points of one fleet. The WAL of Patroni shows whether a copy was only a rehearsal.
func (r Repository) catalogue(ctx context.Context, l *restic.Listing, fleet string) (restorepoint.Catalogue, error) {
	isForeign := func(other restic.Snapshot) bool { return other.Origin.Fleet != fleet }
	l.Complete, l.Bases = slices.DeleteFunc(l.Complete, isForeign), slices.DeleteFunc(l.Bases, isForeign)
	own := restorepoint.Expectation{Restored: true}
	hasBranched := slices.ContainsFunc(l.Complete, func(s restic.Snapshot) bool { return len(s.Origin.After) > 0 })
	if len(l.Bases) == 0 || !hasBranched {
		return l.Catalogue(own), nil
	}
	store, err := pglog.OpenBucket(r.Address, r.Secrets, snapshotHost)
	if err != nil {
		return restorepoint.Catalogue{}, err
	}
	c, err := pglog.ReadCatalogue(ctx, *l, store, own, restorepoint.LastBackup())
	if err != nil {
		return restorepoint.Catalogue{}, err
	}
	return c.Catalogue, nil
}

func (s *Snapshot) choose(l restic.Listing, c restorepoint.Catalogue, fleet, id string) (err error) {
	slices.SortFunc(l.Complete, newestFirst)
	target := restorepoint.LastBackup()
	if id != "" {
		target = restorepoint.Named(id)
	}
	var chosen restic.Snapshot
	switch plan, failure := restorepoint.Choose(c, target); {
	case failure == nil && plan.Point.Kind != restorepoint.WAL:
		chosen = l.SnapshotOf(plan.Point)
	case id != "":
		err = fmt.Errorf("the backup repository has no complete snapshot %s of this fleet", id)
	case errors.Is(failure, restorepoint.ErrNoSnapshot):
		err = fmt.Errorf("%w for the cluster %s", failure, fleet)
	default:
		err = failure
	}
	var others []string
	for _, other := range l.Complete {
		s.Generation = max(s.Generation, fsm.Generation(other.Origin.Generation))
		if len(others) < 5 && (err != nil || other.ID != chosen.ID) {
			others = append(others, fmt.Sprintf("%s (%s UTC)", other.ShortID(), other.Time.Format(time.DateTime)))
		}
	}
	if err == nil && len(l.Complete) > 0 && l.Complete[0].ID != chosen.ID {
		s.Newer = l.Complete[0].ShortID()
	}
	s.Position = positionOf(chosen)
	s.ID, s.Build, s.Others = chosen.ShortID(), chosen.Version, strings.Join(others, ", ")
	return err
}

// newestFirst orders the snapshots of a fleet without relying on any machine's clock.
func newestFirst(a, b restic.Snapshot) int {
	return cmp.Or(cmp.Compare(b.Origin.Generation, a.Origin.Generation), cmp.Compare(b.Origin.Number, a.Origin.Number))
}

// Loss reports whether data seemed to be missing when this backup was taken. It returns a description
// of that data, and the ID of the last backup before the loss. Both are empty for an ordinary backup.
func (s Snapshot) Loss() (description, earlierID string) {
	return s.manifest.Loss, s.manifest.BeforeLoss
}

func (s Snapshot) unusable(err error) error {
	if err != nil {
		return fmt.Errorf("the snapshot %s cannot be restored: %w", s.ID, err)
	}
	return nil
}

func (s Snapshot) fetch(ctx context.Context, part string) error {
	// Delete the files of an earlier try. They may be incomplete, or hard-linked into an artifact store.
	if err := os.RemoveAll(filepath.Join(s.client.Dir, part)); err != nil {
		return err
	}
	return s.client.RestoreFolder(ctx, s.ID, "/"+part, ".")
}

func (s Snapshot) path(name string) string { return filepath.Join(s.client.Dir, stateDir, name) }

func (s *Snapshot) readState() error {
	text, err := os.ReadFile(s.path(manifestFile))
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, &s.manifest); err != nil {
		return err
	}
	m := s.manifest
	if m.Format != manifestFormat {
		return fmt.Errorf("the snapshot has format version %d, which this binary cannot read; use Forgeyard %s or later", m.Format, s.Build)
	}
	for _, name := range []string{dumpFile, raftFile, folderFile, keysFile, binaryFile} {
		if err := verifyFile(s.path(name), m.Files[name].SHA256); err != nil {
			return err
		}
	}
	for name, content := range map[string]*[]byte{raftFile: &s.Raft, folderFile: &s.Folder, keysFile: &s.SecretKeys} {
		if *content, err = os.ReadFile(s.path(name)); err != nil {
			return err
		}
	}
	s.Time, s.Bytes, s.Platform, s.PostgreSQL, s.Binary = m.Time, m.bytes(), m.Platform, m.Dumper, s.path(binaryFile)
	return nil
}

var errChanged = errors.New("its content is damaged")

func verifyFile(path, digest string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	hash := sha256.New()
	if _, err := io.Copy(hash, f); err != nil {
		return err
	}
	if hex.EncodeToString(hash.Sum(nil)) != digest {
		return fmt.Errorf("%s: %w", path, errChanged)
	}
	return nil
}

// HasStore reports whether the snapshot includes the artifact store, which it does if that store was a directory.
func (s Snapshot) HasStore() bool { return s.manifest.Store != nil }

// FetchStore downloads the backup's copy of the artifact store, and returns its folder. It returns "" if
// the backup has no such copy. If rehash is true, each blob is checked against the digest in its name. That
// finds blobs that were already corrupt when they were backed up; restic itself detects only later damage.
func (s Snapshot) FetchStore(ctx context.Context, rehash bool) (dir string, err error) {
	want, dir := s.manifest.Store, filepath.Join(s.client.Dir, storeDir)
	if want == nil {
		return "", nil
	}
	if err := os.RemoveAll(dir); err != nil {
		return "", err
	}
	if err := needSpace(s.client.Dir, want.Bytes+reserve); err != nil {
		return "", err
	}
	if err := s.fetch(ctx, storeDir); err != nil {
		return "", s.unusable(err)
	}
	have, err := walkBlobs(ctx, dir, func(path string) error {
		if !rehash {
			return nil
		}
		return verifyFile(path, filepath.Base(filepath.Dir(path))+filepath.Base(path))
	})
	if errors.Is(err, errChanged) {
		return "", fmt.Errorf("the snapshot %s can be restored, but a file of the artifact store was damaged before the backup: %w", s.ID, err)
	}
	if err == nil && (have.Blobs < want.Blobs || have.Bytes < want.Bytes) {
		err = fmt.Errorf("the snapshot has only %d of the artifact store's %d files, and %d of the store's %d bytes",
			have.Blobs, want.Blobs, have.Bytes, want.Bytes)
	}
	if err == nil {
		_, err = os.Stat(filepath.Join(dir, "cluster"))
	}
	return dir, s.unusable(err)
}

// transactionTimeouts is the first PostgreSQL version with the setting transaction_timeout.
// Its pg_restore always sends that setting, which older servers reject.
const transactionTimeouts = 17

// CheckServer returns an error if this machine cannot load the dump into a PostgreSQL server of the given major version.
func (s Snapshot) CheckServer(server int) error {
	_, err := s.loader(server)
	return err
}

func (s Snapshot) loader(server int) (clientTools, error) {
	if s.PostgreSQL >= transactionTimeouts && server < transactionTimeouts { // Say this first, because no newer client would help.
		return clientTools{}, fmt.Errorf("the snapshot needs PostgreSQL %d or later, but the server has version %d", s.PostgreSQL, server)
	}
	tools, err := new(toolFinder).find(s.PostgreSQL, server)
	if err == nil && tools.major >= transactionTimeouts && server < transactionTimeouts {
		err = fmt.Errorf("pg_restore %d cannot load into PostgreSQL %d; use a server and a pg_restore of version %d", tools.major, server, s.PostgreSQL)
	}
	return tools, err
}

// Load imports the database dump in one transaction, unless it was already imported. `owner` is a connection string that logs in
// as the database's owner. Fleet backups stay disabled afterwards, until they are configured again from the restored fleet folder.
func (s Snapshot) Load(ctx context.Context, owner string) error {
	conn, err := migrations.Connect(ctx, owner)
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx))
	var server int
	var loaded bool
	if err := conn.QueryRow(ctx, "SELECT "+serverSQL+", to_regclass('forge.fleet_backup') IS NOT NULL").Scan(&server, &loaded); err != nil {
		return err
	}
	tools, err := s.loader(server)
	if err != nil {
		return err
	}
	grants, err := tools.load(ctx, owner, s.path(dumpFile), loaded)
	if err != nil {
		return err
	}
	done, err := conn.Exec(ctx, "UPDATE forge.fleet_backup SET site = '', lease_until = NULL, options = '{}' WHERE token = $1", s.manifest.Token)
	if err != nil || done.RowsAffected() == 0 {
		return errors.Join(fmt.Errorf("the database does not hold the rows of the snapshot %s after its dump was loaded", s.ID), err)
	}
	_, err = conn.Exec(ctx, grants)
	return err
}
