//go:build e2e

// This file tests jobs that push images to their agent, with the real clients.

package services

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
)

// imageShop is a test repository that is built as docs/builds.md describes. It is deployed to a host with its own
// image store.
type imageShop struct {
	*team
	agent, host *runtimes.Runtime
	repo        *pushes.Repo
	files       pushes.Files
	head        string
}

// newImageShop starts a fleet with a repository whose builds produce a container image. The script
// `more` adds files to the base image. The text `jobs` is added to .forgeyard.yaml.
func newImageShop(t testing.TB, rt *runtimes.Runtime, opts fleet.Options, more, jobs string) *imageShop {
	s := &imageShop{agent: rt, host: rt.SecondStore(t)}
	base := rt.PublishBase(t, more)
	opts.Git, opts.KeeperEnv = true, s.host.Env
	s.team = newSoloTeam(t, rt, opts, "")
	s.repo = pushes.NewRepo(t, filepath.Join(s.GitDir(), "shop.git"))
	s.run("repo", "add", "local", "shop", "--release", "main=shop/stable")
	settings, err := os.ReadFile(filepath.Join(s.dir, "production.yaml"))
	require.NoError(t, err)
	s.run("env", "set", s.write("production.yaml", string(settings)+"\nfollow: shop/stable"))
	ofGuide, _ := imageGuide(t)
	s.files = pushes.Files{
		".forgeyard.yaml": strings.Replace(strings.ReplaceAll(ofGuide[".forgeyard.yaml"], "podman", rt.Program()), "release:", jobs+"release:", 1),
		"service.yaml":    "image: image\nhealth: {http: /, steady: 0s}\ndrain: 1s",
		// This image has two awkward features. One folder is readable only by a non-root user, as in Debian's
		// image. And a layer deletes a file of the base image.
		"Dockerfile": "FROM " + base + "\nRUN mkdir -p /private/x && chown -R 1000 /private && chmod 700 /private && rm /bin/vi\n" +
			"COPY index.html /www/\nCMD httpd -f -p $PORT -h /www\n",
	}
	return s
}

func (s *imageShop) push(page string) {
	s.files["index.html"] = page
	s.head = s.repo.Commit("refs/heads/main", s.head, s.files)
}

// awaitBuild waits until a build has succeeded, and returns its run and the logs of its jobs.
func (s *imageShop) awaitBuild(number int) (run, log string) {
	s.t.Helper()
	var state string
	s.await("the build ends", func() bool {
		const sql = `SELECT coalesce(run_id, ''), state || ' ' || reason FROM forge.builds WHERE number = $1 AND finished_at IS NOT NULL`
		return s.Query(s.t.Context(), sql, []any{number}, &run, &state) == nil
	})
	_, log = s.try("run", "logs", run)
	require.True(s.t, strings.HasPrefix(state, "succeeded"), "%s\n%s", state, log)
	return run, log
}

// storedBytes returns the size of the artifact store.
func (m *team) storedBytes() int {
	n, err := strconv.Atoi(strings.TrimSpace(m.sh(`find cas -type f -printf '%s\n' | awk '{ sum += $1 } END { printf "%.0f", sum }'`)))
	require.NoError(m.t, err)
	return n
}

func TestPushedImageGoesLive(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		const baseSize = 4 << 20
		check := "  check: {needs: [build], run: 'echo \"runtime folder: $XDG_RUNTIME_DIR\"; " + rt.Program() +
			` run --rm --network none "$FORGEYARD_IMAGE" sh -c "test ! -e /bin/vi && cat /www/index.html"'}` + "\n"
		s := newImageShop(t, rt, fleet.Options{}, fmt.Sprint("head -c ", baseSize, " /dev/urandom >bin/large"), check)
		s.push("first")
		s.awaitBuild(1)
		s.awaitServed("first")
		before := s.storedBytes()
		require.InDelta(t, 1.5*baseSize, before, 0.5*baseSize, "the run and the release share the layers")

		s.push("second")
		_, log := s.awaitBuild(2)
		s.awaitServed("second")
		require.Less(t, s.storedBytes()-before, 100_000)
		require.Regexp(t, `(?s)Using cache.*second`, log)
		require.NotContains(t, log, "warning: the cache")
		require.Equal(t, rt.Kind == runtimes.RootlessPodman, strings.Contains(log, "runtime folder: /tmp/fy-"), "AppArmor confines pasta to /tmp")

		t.Log("a branch starts from the layers of the default branch")
		s.files["index.html"] = "of a branch"
		s.repo.Commit("refs/heads/topic", s.head, s.files)
		_, log = s.awaitBuild(3)
		require.Regexp(t, `(?s)Using cache.*of a branch`, log)
		require.Less(t, s.storedBytes()-before, 200_000)

		t.Log("of each branch and job, only the newest image stays on the agent")
		count := `$RUNTIME images --format '{{.Repository}}:{{.Tag}}' | grep '/forgeyard/image:[0-9a-f]' | sort -u | wc -l`
		// With rootless Podman, a branch has its own image store, which also contains the images of the branch main.
		if rt.Kind == runtimes.RootlessPodman {
			count = `cat ` + s.dir + `/*/*/cache/*/storage/overlay-images/images.json | grep -o '"names":[^]]*' |
				grep -o '/forgeyard/image:[0-9a-f-]*' | sort -u | wc -l`
		}
		s.await("the jobs' directories are removed", func() bool {
			left, _ := filepath.Glob(filepath.Join(s.dir, "*", "*", "work", "*"))
			_, runtimeDir, _ := strings.Cut(log, "runtime folder: ")
			_, err := os.Stat(strings.SplitN(runtimeDir, "\n", 2)[0])
			return len(left) == 0 && err != nil
		})
		s.await("the older images are removed", func() bool { return rt.Sh(t, count) == "4" })
	})
}

// asksRegistry defines the shell function ask METHOD PATH [OPTION...], which prints the status of a request to the job's registry.
const asksRegistry = `ask() { method=$1 path=$2; shift 2; curl -s -o answer -w '%{http_code} ' -X $method "$@" -H "Authorization: Basic $login" \
	"http://${FORGEYARD_IMAGE%%/*}/v2/forgeyard/image/$path"; }; login=$(grep -o '"auth":"[^"]*' ~/.docker/config.json | cut -d '"' -f 4)
`

func TestPushedImagesAreIsolatedAndGarbageCollected(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		s := newImageShop(t, rt, fleet.Options{}, "", "")
		recipe := func(script string) {
			s.files[".forgeyard.yaml"] = fmt.Sprintf("jobs:\n  build: {run: %q, outputs: [{name: image, image: true}, {name: service, path: service.yaml}]}\n", script) +
				"release: [{project: shop, files: [build/image, build/service], promote: stable}]"
		}
		t.Log("an image for two platforms")
		recipe(`podman build -t own .; printf 'FROM scratch\nCOPY service.yaml /' | podman build --arch s390x -t other -f - .
			podman manifest create both; podman manifest add both containers-storage:localhost/other; podman manifest add both containers-storage:localhost/own
			podman manifest push --all both "docker://$FORGEYARD_IMAGE"`)
		s.push("first")
		first, _ := s.awaitBuild(1)
		s.awaitServed("first")
		s.run("run", "artifacts", first, "build", "image", "--out", filepath.Join(s.dir, "fetched"))
		rt.Sh(t, "cd "+s.dir+"; skopeo copy --quiet --all oci:fetched/image oci:copied")
		require.Equal(t, "s390x", rt.Sh(t, "skopeo --override-arch s390x inspect --format '{{.Architecture}}' oci:"+s.dir+"/fetched/image"))

		t.Log("skopeo pushes in Docker's format, and the agent is killed before the first attempt ends")
		pushed := filepath.Join(s.dir, "pushed")
		recipe(`podman build -t own .; skopeo copy --format v2s2 containers-storage:localhost/own "docker://$FORGEYARD_IMAGE"
			[ $FORGEYARD_ATTEMPT != 1 ] || { touch ` + pushed + `; sleep 600; }`)
		s.push("second")
		s.await("the image is pushed", func() bool { _, err := os.Stat(pushed); return err == nil })
		require.NoError(t, errors.Join(s.Agents()[0].Kill(), s.Agents()[0].Start()))
		second, _ := s.awaitBuild(2)
		s.awaitServed("second")

		t.Log("a job of another repository knows the digests, and gets nothing")
		var layer, size string
		require.NoError(t, s.Query(t.Context(), `SELECT digest, size::text FROM forge.image_blobs ORDER BY image_blobs.size DESC LIMIT 1`, nil, &layer, &size))
		probe := asksRegistry + strings.NewReplacer("LAYER", layer, "SIZE", size).Replace(`ask GET blobs/LAYER; ask GET manifests/LAYER
			ask POST 'blobs/uploads/?mount=LAYER&from=forgeyard/image'
			ask PUT manifests/latest -d '{"schemaVersion": 2, "config": {"digest": "LAYER", "size": SIZE}}'; echo`)
		recipe(probe)
		pushes.NewRepo(t, filepath.Join(s.GitDir(), "other.git")).Commit("refs/heads/main", "", s.files)
		s.run("repo", "add", "local", "other")
		s.await("the other repository is built", func() bool { return s.holds(`SELECT count(*) = 3 FROM forge.builds WHERE finished_at IS NOT NULL`) })
		var third string
		require.NoError(t, s.Query(t.Context(), `SELECT run_id FROM forge.builds ORDER BY created_at DESC LIMIT 1`, nil, &third))
		_, log := s.try("run", "logs", third)
		require.Contains(t, log, "404 404 202 400 \n")
		require.Contains(t, log, "no image was pushed to $FORGEYARD_IMAGE")

		t.Log("garbage collection")
		kept := func(run string) (blobs []string) {
			const sql = `SELECT array_agg(DISTINCT b.digest) FROM forge.image_blobs b JOIN forge.artifacts x ON x.digest = b.image WHERE x.run_id = $1`
			require.NoError(t, s.Query(t.Context(), sql, []any{run}, &blobs))
			require.NotEmpty(t, blobs)
			return blobs
		}
		missing := func(blobs []string) (n int) {
			s.sh("find cas -type f -exec touch -d '3 days ago' {} +; forgeyard gc run")
			stored := s.sh("find cas/kept -type f | tr -d /")
			for _, digest := range blobs {
				if !strings.Contains(stored, digest[len(digest)-32:]) {
					n++
				}
			}
			return n
		}
		ofFirst, ofSecond := kept(first), kept(second)
		var version string
		require.NoError(t, s.Query(t.Context(), `SELECT version FROM forge.releases WHERE run_id = $1`, []any{first}, &version))
		s.prune(second)
		require.Zero(t, missing(ofSecond), "its release keeps them")
		s.sudo(`UPDATE forge.releases SET deleted_at = now(), deleted_by = 'test' WHERE version = $1`, version)
		require.Zero(t, missing(ofFirst), "its run keeps them")
		s.prune(first)
		require.NotZero(t, missing(ofFirst))
		require.Zero(t, missing(ofSecond), "also those that both had")
		require.True(t, s.holds(`SELECT count(*) = 0 FROM forge.image_blobs`))
	}, runtimes.Podman)
}

// prune deletes a run's outputs, as the retention policy does after a month.
func (m *team) prune(run string) { m.sudo(`DELETE FROM forge.artifacts WHERE run_id = $1`, run) }

// sudo runs SQL directly on the database, bypassing the fences that protect a role's writes.
func (m *team) sudo(sql string, args ...any) {
	conn, err := pgx.Connect(m.t.Context(), m.DSN("postgres"))
	require.NoError(m.t, err)
	defer conn.Close(m.t.Context())
	_, err = conn.Exec(m.t.Context(), `SET session_replication_role = replica`)
	require.NoError(m.t, err)
	changed, err := conn.Exec(m.t.Context(), sql, args...)
	require.NoError(m.t, err)
	require.NotZero(m.t, changed.RowsAffected())
}
