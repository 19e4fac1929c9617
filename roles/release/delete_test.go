// This file tests deleting and pruning releases, and what garbage collection then frees.

package release_test

import (
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/sample"
)

func (s *standalone) versions() string {
	return strings.Join(strings.Fields(strings.ReplaceAll(s.ok("list app -o name"), "release/app/", "")), " ")
}

// shown runs "release show" for a version, and returns its error on one line.
func (s *standalone) shown(version string) string {
	return strings.Join(strings.Fields(s.run("show app "+version).err), " ")
}

func (s *standalone) awaitRemovals() {
	s.t.Helper()
	s.eventually(func() bool { return len(s.column(`SELECT version FROM forge.removals WHERE open`)) == 0 })
}

// collect ages the release blobs past the grace period, runs garbage collection, and returns the contents of the remaining blobs.
func (s *standalone) collect() (left []string) {
	walk := func(visit func(path string) error) {
		require.NoError(s.t, filepath.WalkDir(s.path("cas/kept"), func(path string, e fs.DirEntry, err error) error {
			if err != nil || e.IsDir() {
				return err
			}
			return visit(path)
		}))
	}
	walk(func(path string) error { return os.Chtimes(path, time.Time{}, time.Now().Add(-48*time.Hour)) })
	o := runCLI(s.t.Context(), s.socket, "gc run")
	require.Zero(s.t, o.code, o.err)
	walk(func(path string) error {
		content, err := os.ReadFile(path)
		left = append(left, strings.TrimPrefix(string(content), "content of "))
		return err
	})
	return left
}

func TestDeleteKeepsReleasesThatAChannelNeeds(t *testing.T) {
	sample.Long(t)
	s := newStandalone(t, "")
	s.create("1", "2", "3", "4", "5", "6", "7")
	s.ok("channel set app/stable --publish downloads,bucket")
	s.ok("channel set app/gated --approvals 1")
	s.ok("channel set app/told --publish notify")
	for _, v := range []string{"1", "2", "3"} {
		s.ok("promote app " + v + " --to stable --wait")
	}
	s.failPointer(http.StatusForbidden, "AccessDenied")
	s.refused("promote app 4 --to stable --wait", "FY-REL-013")
	s.s3.Intercept(nil)
	s.ok("promote app 5 --to gated")
	s.hookStatus.Store(http.StatusTooManyRequests)
	s.ok("promote app 6 --to told --wait")
	s.ok("promote app 3 --to told --wait")
	for version, why := range map[string]string{"3": "current release", "4": "failed promotion", "5": "being promoted", "6": "webhook"} {
		s.refused("delete app "+version+" --yes --give-up-rollback", "FY-REL-014", why)
	}
	s.refused("delete app 2 --yes", "FY-REL-014", "rollback of app/stable")
	s.refused("delete app 7", "--yes")
	s.refused("delete app 8 --yes", "no release app 8")
	require.Equal(t, "7 6 5 4 3 2 1", s.versions())
	s.ok("rollback app/stable --wait")

	s.ok("delete app 7 --yes")
	s.ok("create app 7 --file " + s.write("build/app", "content of 7 again"))
	s.write("downloads/app/4/notes", "the operator's")
	s.ok("delete app 4 --yes")
	s.ok("delete app 2 --yes --give-up-rollback")
	s.ok("delete app 2 --yes")
	s.awaitRemovals()
	require.Equal(t, "7 6 5 3 1", s.versions())
	require.NoDirExists(t, s.path("downloads/app/2"))
	require.NoFileExists(t, s.path("downloads/app/4/app"))
	require.FileExists(t, s.path("downloads/app/4/notes"))
	require.False(t, s.s3.Has("app/2/app") || s.s3.Has("app/2/SHA256SUMS"))
	require.True(t, s.s3.Has("app/3/app"))
	s.refused("create app 2 --file "+s.path("build/app"), "FY-REL-015")
	s.refused("promote app 2 --to stable", "was deleted by loopback")
	_, err := s.connect(s.db.App).Exec(t.Context(), `INSERT INTO forge.promotions (id, project, channel, version, requested_by, request_digest, state)
		VALUES (repeat('0', 26), 'app', 'stable', '2', 'an older daemon', sha256(''), 'Approved')`)
	require.ErrorContains(t, err, "FY303")

	require.ElementsMatch(t, []string{"1", "3", "5", "6", "7 again"}, s.collect())
	require.Equal(t, "1", s.promotion("rollback app/stable --wait").Version)
	require.Regexp(t, `(?s)has 1.* 2 +Published`, s.ok("history app/stable"))
	require.Equal(t, "content of 1", s.read("downloads/app/1/app"))
	require.Len(t, s.column(`SELECT kind FROM forge.outbox WHERE kind = 'release.deleted'`), 3)
}

func TestPublishedFilesAreKeptWhileAChannelPointsToThem(t *testing.T) {
	sample.Long(t)
	s := newStandalone(t, "")
	s.create("1", "2")
	s.ok("channel set app/stable --publish downloads")
	s.ok("promote app 1 --to stable --wait")
	s.ok("channel set app/stable --publish bucket")
	s.ok("promote app 2 --to stable --wait")
	s.ok("delete app 1 --yes --give-up-rollback")
	s.awaitRemovals()
	require.FileExists(t, s.path("downloads/app/1/app"))
	require.Contains(t, s.shown("1"), "still at downloads: refused: at this publisher, the pointer of the channel app/stable still names this release")

	s.ok("channel set app/stable --publish downloads")
	s.ok("promote app 2 --to stable --wait")
	s.ok("delete app 1 --yes")
	s.awaitRemovals()
	require.NoDirExists(t, s.path("downloads/app/1"))
	require.NotContains(t, s.shown("1"), "still at")
}

func TestPruneKeepsReleasesThatChannelsNeed(t *testing.T) {
	sample.Long(t)
	s := newStandalone(t, "")
	s.create("1", "2", "3", "4", "5", "6", "7")
	s.ok("create other 1 --file " + s.write("build/app", "content of 1"))
	s.ok("channel set app/stable --publish downloads")
	for _, v := range []string{"1", "2", "3"} {
		s.ok("promote app " + v + " --to stable --wait")
	}
	s.refused("prune app --yes", "--keep or --older-than")
	s.refused("prune app --keep -1 --yes", "negative")
	s.refused("prune app --older-than soon --yes", "720h")
	s.refused("prune app --keep 2", "1, 4, 5", "--yes")
	require.Regexp(t, `(?s)would delete app 1\n.*kept app 2: a rollback.*kept app 3: it is the current`, s.ok("prune app --keep 2 --dry-run --yes"))
	require.Contains(t, s.ok("prune app --older-than 1d --yes"), "no release of app to delete")
	require.Equal(t, "7 6 5 4 3 2 1", s.versions())

	s.column(`UPDATE forge.releases SET created_at = created_at - interval '2 days' WHERE version <> '5' RETURNING version`)
	require.Equal(t, "release/app/1\nrelease/app/4\n", s.ok("prune app --keep 2 --older-than 1d --yes -o name"))
	s.ok("prune app --keep 0 --yes")
	require.Equal(t, "3 2", s.versions())
	require.ElementsMatch(t, []string{"1", "2", "3"}, s.collect(), "another project has the file of 1")
	s.ok("rollback app/stable --wait")
}

func TestPruneWorksInBatches(t *testing.T) {
	sample.Long(t)
	s := newStandalone(t, "")
	s.create("first")
	s.ok("channel set app/stable")
	s.ok("promote app first --to stable --wait")
	s.column(`INSERT INTO forge.releases (project, version, files, created_by)
		SELECT project, n, files, created_by FROM forge.releases, generate_series(1, 5000) n ORDER BY n RETURNING version`)
	s.refused("prune app --keep 2", "4898 more", "--yes")

	_, answer := s.request(http.MethodPost, "/v1/releases/prune?after=", `{"project": "app", "keep": 2}`)
	require.Regexp(t, `(?s)"499"\s*\].*"next"`, answer)
	_, answer = s.request(http.MethodPost, "/v1/releases/prune", `{"project": "app", "keep": 3500}`)
	require.Regexp(t, `"1500"\s*\]`, answer, "a client of an earlier release gets all batches in one answer")
	status, _ := s.request(http.MethodPost, "/v1/releases/prune?after=soon", `{"project": "app", "keep": 2}`)
	require.Equal(t, http.StatusBadRequest, status)

	require.Len(t, strings.Fields(s.ok("prune app --keep 2 --yes -o name")), 3498)
	require.Equal(t, "5000 4999 first", s.versions())
}
