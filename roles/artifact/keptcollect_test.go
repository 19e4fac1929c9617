// This file tests that garbage collection of release and deployment blobs preserves what deployments and their rollbacks need.

package artifact

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
)

// deploymentsSQL inserts test deployments, with the SQL triggers disabled. Each blob's digest is the hash of its name.
const deploymentsSQL = `
SET session_replication_role = replica;
CREATE FUNCTION pg_temp.of(name text) RETURNS text RETURN 'sha256:' || encode(sha256(name::bytea), 'hex');
INSERT INTO forge.deploy_targets (id, kind, revision, image, state, manifest_sha256, repository, source_sha, build_id, modules, requested_by)
SELECT lpad(n::text, 26, '0'), kind, pg_temp.of(name), CASE kind WHEN 'image' THEN pg_temp.of(name || '.exe') END, state, '', '', '', '', '{}', 'test'
  FROM (VALUES (1, 'modules', 'old', 'live'), (2, 'modules', 'previous', 'live'), (3, 'modules', 'live', 'live'), (4, 'modules', 'live', 'live'),
               (5, 'modules', 'reverted', 'reverted'), (6, 'modules', 'waiting', 'built'),
               (7, 'image', 'v0', 'live'), (8, 'image', 'v1', 'live'), (9, 'image', 'v2', 'live'), (10, 'image', 'v3', 'failed'), (11, 'image', 'v4', 'rolling')
       ) t (n, kind, name, state) ORDER BY n;
RESET session_replication_role`

// otherSite is a Site that is not allowed to delete from the store.
type otherSite struct{ Site }

var errOtherSite = errors.New("the store names another database")

func (otherSite) MayDelete(context.Context) error { return errOtherSite }

func TestUnusedReleaseBlobsAreCollected(t *testing.T) {
	p := newPlane(t)
	_, err := p.super.Exec(t.Context(), deploymentsSQL)
	require.NoError(t, err)
	needed := strings.Fields("previous live waiting v1 v1.exe v2 v2.exe v3 v3.exe v4 v4.exe")
	garbage := strings.Fields("old reverted v0 v0.exe upload")
	eachStore(t, func(t *testing.T, r *rig) {
		area, err := keptArea(r.Store)
		require.NoError(t, err)
		for _, name := range append(needed, garbage...) {
			put(t, area, []byte(name))
		}
		r.pass(MinGrace + time.Minute)
		put(t, area, []byte("young"))
		stored := len(all(t, area))

		other, err := Open(t.Context(), r.url, r.own, Options{Credentials: testCredentials, Site: otherSite{}})
		require.NoError(t, err)
		defer other.Close()
		_, err = p.collector(other, unlimited()).Collect(t.Context(), false)
		require.ErrorIs(t, err, errOtherSite)
		c := p.collector(r.Store, unlimited())
		report, err := c.Collect(t.Context(), true)
		require.NoError(t, err)
		require.EqualValues(t, len(garbage), report.Garbage)
		c.cfg.SpareKept = true
		_, err = c.Collect(t.Context(), false)
		require.NoError(t, err)
		require.Len(t, all(t, area), stored)

		c.cfg.SpareKept = false
		report, err = c.Collect(t.Context(), false)
		require.NoError(t, err)
		require.EqualValues(t, len(garbage), report.Deleted)
		for _, name := range append(needed, "young") {
			holds(t, area, []byte(name))
		}
	})
}

// beforeCheck wraps a database with a hook. The hook runs before each query in which the garbage
// collector checks whether release blobs are still needed.
type beforeCheck struct {
	Database
	do func(*pgx.Batch)
}

func (d beforeCheck) Batch(ctx context.Context, queue func(*pgx.Batch)) error {
	return d.Database.Batch(ctx, func(b *pgx.Batch) {
		if queue(b); b.QueuedQueries[b.Len()-1].SQL == unneededSQL {
			d.do(b)
		}
	})
}

func TestIncrementalGCKeepsTheBlobsOfNewReleases(t *testing.T) {
	p, r := newPlane(t), newFileRig(t)
	release := func(from, to int, age string) { // Each release has one file, whose content is the release's number.
		_, err := p.super.Exec(t.Context(), `INSERT INTO forge.releases (project, version, ordinal, files, created_by, created_at) OVERRIDING SYSTEM VALUE
			SELECT 'app', n, n, jsonb_build_array(jsonb_build_object('digest', 'sha256:' || encode(sha256(n::text::bytea), 'hex'))), 'test', now() - $3::interval
			  FROM generate_series($1::int, $2::int) n`, from, to, age)
		require.NoError(t, err)
	}
	release(2, 1001, "1 year")
	area, err := keptArea(r.Store)
	require.NoError(t, err)
	needed := strings.Fields("1 2 201 202 1001")
	for _, name := range append(needed, "garbage") {
		put(t, area, []byte(name))
	}
	r.pass(MinGrace + time.Minute)

	c, expanded := p.collector(r.Store, unlimited()), 0
	c.cfg.DB = beforeCheck{c.cfg.DB, func(b *pgx.Batch) {
		release(1, 1, "1 min") // Simulate a slow transaction: this release was numbered before the garbage collector's scan, but commits after it.
		b.Queue(`SELECT count(*) FROM forge.kept_blobs()`).QueryRow(func(row pgx.Row) error { return row.Scan(&expanded) })
	}}
	report, err := c.Collect(t.Context(), false)
	require.NoError(t, err)
	require.Equal(t, 1, expanded)
	require.EqualValues(t, 1, report.Deleted)
	for _, name := range needed {
		holds(t, area, []byte(name))
	}
}
