//go:build e2e

// This file tests backups with the real restic, in both supported versions, to a real MinIO: their failures, their
// locks, and their rights.

package services

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
	"github.com/forgeyard/forgeyard/testkit/miniotest"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// exampleBucket is the bucket's address as the manual writes it.
const exampleBucket = "https://s3.example.org/backups"

// newBucket creates a test S3 bucket, and writes its credentials to backup.env as the manual
// describes. It returns the bucket's URL, for use in place of exampleBucket.
func (m *team) newBucket() string { return m.useBucket(miniotest.New(m.t, nil)) }

func (m *team) useBucket(bucket miniotest.Bucket) string {
	m.t.Cleanup(miniotest.Stop)
	address, err := url.Parse(bucket.URL)
	require.NoError(m.t, err)
	m.write("backup.env", fmt.Sprintf("RESTIC_PASSWORD=only-for-restic\nAWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s\n", miniotest.AccessKey, miniotest.SecretKey))
	return "http://" + address.Query().Get("endpoint") + "/" + bucket.Name
}

// newerRestic returns the folder of conda-forge's restic. Debian's is on the PATH.
func newerRestic(t testing.TB) string {
	cache, err := os.UserCacheDir()
	dir := filepath.Join(cache, "forgeyard/conda/restic/bin")
	if _, absent := os.Stat(filepath.Join(dir, "restic")); err != nil || absent != nil {
		sample.Unavailable(t, "conda-forge's restic is missing; make programs installs it")
	}
	return dir
}

// swapper is the script of a malicious service that attacks its own backup. It keeps swapping a folder in its volume with a symlink,
// to trick restic into reading a file outside the volume. It also searches the environments of other processes for restic's password.
const swapper = `mkdir -p uploads/real; for n in $(seq 200); do echo harmless >uploads/real/$n; done
while [ ! -e uploads/enough ]; do
	mv uploads/real uploads/swapped; mv uploads/swapped uploads/real; ln -s "$OUTSIDE" uploads/swapped; rm uploads/swapped; echo x >>uploads/swaps
	grep -ls only-for-restic /proc/[0-9]*/environ >>uploads/found || true
done`

func TestBackupAndRestoreWorkWithDebiansRestic(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, _ *runtimes.Runtime) { checkBackups(t) }, runtimes.Podman)
}

func TestBackupAndRestoreWorkWithARecentResticVersion(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, _ *runtimes.Runtime) {
		t.Setenv("PATH", newerRestic(t)+":"+os.Getenv("PATH"))
		checkBackups(t)
	}, runtimes.Podman)
}

// backupTeam is the fixture for backup tests. Its application stores uploads, and runs without a container under its own Unix user.
type backupTeam struct {
	*team
	repository, folder string
}

// distantCron returns a daily cron schedule that is next due in about 12 hours, so that no scheduled backup runs during the test.
func distantCron() string {
	return fmt.Sprintf("cron: '0 %d * * *'", time.Now().UTC().Add(12*time.Hour).Hour())
}

// setBackup turns the drills off unless `more` names them, because each costs the time of a restore.
func (m backupTeam) setBackup(repository, more string) {
	if !strings.Contains(more, "drill:") {
		more += " drill: false,"
	}
	m.run("env", "set", m.write("production.yaml", fmt.Sprintf(
		"name: %s\nhosts: env=production\nrollout: {watch: 0s}\nbackup: {repository: '%s', keep: {last: 1}, %s, %s\n  secrets: [RESTIC_PASSWORD, AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY]}",
		production, repository, distantCron(), more)))
}

func (m backupTeam) restic(args string) string {
	return m.sh("set -a; . ./backup.env; restic --no-cache -r " + m.repository + " " + args)
}

// requireFailure runs a backup, and requires that it fails with the given cause and sends a notification.
func (m backupTeam) requireFailure(cause string) {
	m.t.Helper()
	code, out := m.try("env", "backup", production, "-o", "json")
	require.NotZero(m.t, code, out)
	require.Regexp(m.t, `"reason": ?"[^\n]*`+cause, out)
	require.NotContains(m.t, out, "only-for-restic")
	require.True(m.t, m.holds(`SELECT trouble <> '' FROM forge.conditions WHERE subject = 'task/shop/production/@backup'`))
}

// checkMistypedKeysAreNotKept gives the backup keys that the bucket refuses. The working ones must stay in use.
func (m backupTeam) checkMistypedKeysAreNotKept() {
	m.sh("sed s/KEY=/KEY=wrong/ backup.env >wrong.env")
	for _, flags := range [][]string{nil, {"--init"}, {"--check"}} {
		command := []string{"env", "backup", production, "--secrets", filepath.Join(m.dir, "wrong.env")}
		code, out := m.try(append(command, flags...)...)
		require.Equal(m.t, 1, code, out)
		require.Contains(m.t, out, "refuses the credentials")
		require.Contains(m.t, out, "keeps its earlier ones")
		m.run("env", "backup", production, "--check")
	}
}

func checkBackups(t *testing.T) {
	m := backupTeam{team: newTeam(t, fleet.Options{Nodes: 1, Hosts: 1, Secrets: true, KeeperFlags: []string{"--users"}}, "")}
	m.sh("chmod 711 . host-1") // Open up the parent folders, so that the service's user can reach its data folder.
	bucket := m.newBucket()
	m.repository, m.folder = "s3:"+bucket+"/db", filepath.Join(m.Hosts()[0].Dir(), "environments", production)
	uploads := filepath.Join(m.folder, "volumes/uploads")
	m.setBackup(m.repository, "")
	m.run("secret", "import", filepath.Join(m.dir, "backup.env"), "--env", production)
	m.run("release", "create", "shop", "1", "--file", m.write("service.yaml",
		"run: [sleep, '600']\nvolumes: {uploads: uploads}\nhealth: {steady: 100ms}\ndrain: 1s\nbackup: {dump: 'test ! -e uploads/no-dump; date >uploads/dump'}"))
	m.rollout("deploy", "1", "--wait")
	m.run("env", "exec", production, "--", "sh", "-c", "echo photo >uploads/photo; chmod 640 uploads/photo; echo note >$FORGEYARD_DATA/note")
	m.requireFailure("there is no repository")
	t.Log(m.run("env", "backup", production, "--init"))
	good := strings.TrimSpace(m.run("env", "backup", production, "--list", "-o", "name"))

	t.Log("each failure names its cause")
	require.NoError(t, os.WriteFile(filepath.Join(uploads, "no-dump"), nil, 0o600)) // only the host's root can read this file
	m.requireFailure("the dump has failed")
	require.NoError(t, os.Rename(filepath.Join(uploads, "no-dump"), filepath.Join(uploads, "private")))
	require.NoError(t, os.WriteFile(filepath.Join(uploads, "private"), []byte("of root"), 0o600))
	m.requireFailure("cannot be read.*private")
	require.NoError(t, os.Remove(filepath.Join(uploads, "private")))
	m.sh("head -c 3000000 /dev/urandom >" + uploads + "/large; mount -t tmpfs -o size=64k full " + m.folder + "/restic/cache")
	m.requireFailure("the host's disk is full")
	m.sh("umount " + m.folder + "/restic/cache")
	m.sh("printf a-wrong-password | forgeyard secret set RESTIC_PASSWORD --backup-keys --env " + production)
	m.requireFailure("RESTIC_PASSWORD does not open")
	m.run("secret", "import", filepath.Join(m.dir, "backup.env"), "--backup-keys", "--env", production)
	m.setBackup("s3:http://127.0.0.1:1/nobody", "timeout: 8s,")
	m.requireFailure("cannot be reached.*connection refused")
	m.setBackup(m.repository, "")
	m.checkMistypedKeysAreNotKept()

	t.Log("none of them has deleted the good snapshot, or taken its place")
	require.Contains(t, m.rollout("restore", "--yes").Snapshot, good)
	require.Equal(t, "photo\nnote\n640\nown\n", m.run("env", "exec", production, "--", "sh", "-c",
		`cat uploads/photo $FORGEYARD_DATA/note; stat -c %a uploads/photo; [ -O uploads/photo ] && [ ! -e uploads/large ] && echo own`))

	m.checkStaleLockHeals(good)
	m.checkLinksExposeNothing()

	t.Log("plain restic recovers the files by the manual's recipe, when the fleet is gone")
	m.run("env", "backup", production, "--check")
	require.NotContains(t, m.restic("snapshots --json"), "partial")
	require.NoError(t, m.Hosts()[0].Kill())
	require.NoError(t, m.Nodes()[0].Kill())
	_, lines := guide(t, "backups.md")
	m.sh(strings.NewReplacer(exampleBucket, bucket, "db/production", production).Replace(strings.Join(lines[len(lines)-2:], "\n")))
	require.Equal(t, "photo\n", m.sh("cat recovered/volumes/uploads/photo"))
	require.Equal(t, "", m.sh("cat recovered/volumes/uploads/found; grep -rl 'of the host' recovered || true"))
}

// checkStaleLockHeals kills the keeper and restic in the middle of a backup, and checks that backups recover from the stale lock.
func (m backupTeam) checkStaleLockHeals(older string) {
	h := m.Hosts()[0]
	sparse := filepath.Join(m.folder, "volumes/uploads/sparse")
	m.sh("truncate -s 200G " + sparse)
	m.run("env", "backup", production, "--detach")
	m.await("the backup has its lock", func() bool { return m.restic("list locks --no-lock --quiet") != "" })
	require.NoError(m.t, h.Keeper.Kill())
	require.NoError(m.t, os.Remove(sparse))
	require.NoError(m.t, h.Keeper.Start())
	m.await("the backup is lost", func() bool { return strings.Contains(m.run("env", "tasks", production), "lost") })
	require.NotEmpty(m.t, m.restic("list locks --no-lock --quiet"))
	m.run("env", "backup", production)
	require.NotContains(m.t, m.run("env", "backup", production, "--list", "-o", "name"), older,
		"deleting the older snapshot needs the repository alone")
}

func (m backupTeam) checkLinksExposeNothing() {
	outside := filepath.Join(m.dir, "outside")
	m.sh("mkdir outside; for n in $(seq 200); do echo 'of the host' >outside/$n; done")
	uploads := filepath.Join(m.folder, "volumes/uploads")
	swapping := m.shell(`forgeyard env exec shop/production -- sh -c "OUTSIDE=` + outside + `; $SCRIPT"`)
	swapping.Env = append(swapping.Env, "SCRIPT="+swapper)
	require.NoError(m.t, swapping.Start())
	swaps := func() int64 {
		var info syscall.Stat_t
		_ = syscall.Stat(filepath.Join(uploads, "swaps"), &info) // The error is ignored, because the file does not exist at first.
		return info.Size
	}
	m.await("the service swaps", func() bool { return swaps() > 0 })
	before := swaps()
	_, out := m.try("env", "backup", production) // Ignore the exit status, because a file that changes its type while restic runs may fail the backup.
	require.Greater(m.t, swaps(), before, out)
	require.NoError(m.t, os.WriteFile(filepath.Join(uploads, "enough"), nil, 0o644))
	require.NoError(m.t, swapping.Wait())
	require.NotContains(m.t, m.restic("dump latest /volumes | grep -a 'of the host' || true"), "of the host")
	m.run("env", "backup", production)
}

// newRESTRepository starts a backup repository that speaks restic's REST protocol. It replaces MinIO
// in tests that run as an unprivileged user, who cannot execute the MinIO binary in root's cache.
func newRESTRepository(t testing.TB) string {
	dir := t.TempDir()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var err error
		switch file := filepath.Join(dir, r.URL.Path); {
		case strings.HasSuffix(r.URL.Path, "/"):
			entries, _ := os.ReadDir(file) // The error is ignored, because a folder is created only with its first file.
			names := []string{}
			for _, entry := range entries {
				names = append(names, entry.Name())
			}
			err = json.NewEncoder(w).Encode(names)
		case r.Method == http.MethodPost:
			var body []byte
			body, err = io.ReadAll(r.Body)
			if err == nil {
				err = os.MkdirAll(filepath.Dir(file), 0o700)
			}
			if err == nil {
				err = os.WriteFile(file, body, 0o600)
			}
		case r.Method == http.MethodDelete:
			err = os.Remove(file)
		default:
			http.ServeFile(w, r, file)
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	}))
	t.Cleanup(server.Close)
	return "rest:" + server.URL + "/db/"
}

// Under rootless Podman the fetched files belong to a subordinate user, so the keeper cannot simply delete them.
func TestFailedRestoreLeavesNoFiles(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		m := backupTeam{team: newSoloTeam(t, rt, fleet.Options{Secrets: true}, "")}
		m.setBackup(newRESTRepository(t), "")
		m.run("secret", "import", m.write("backup.env", "RESTIC_PASSWORD=only-for-restic\nAWS_ACCESS_KEY_ID=not-used\nAWS_SECRET_ACCESS_KEY=not-used\n"),
			"--env", production)
		archive := rt.Build(t, "localhost/shop", "RUN mkdir -p /storage/private && touch /storage/private/photo && chown -R 1234 /storage\nUSER 1234")
		m.run("release", "create", "shop", "1", "--file", archive, "--file", m.write("service.yaml",
			"image: image\nrun: [sleep, '600']\nvolumes: {storage: /storage}\nhealth: {steady: 100ms}\ndrain: 1s\n"+
				"backup: {volumes: [storage], dump: 'echo rows >/storage/dump', load: 'exit 7'}"))
		m.rollout("deploy", "1", "--wait")
		m.run("env", "backup", production, "--init")

		code, out := m.try("env", "restore", production, "--yes", "-o", "json")
		require.NotZero(t, code, out)
		require.Contains(t, out, "exit status 7")
		dir := filepath.Join(m.Hosts()[0].Dir(), "environments", production)
		m.await("the fetched files are deleted", func() bool {
			left, err := os.ReadDir(filepath.Join(dir, "restoring"))
			return err == nil && len(left) == 0
		})
		m.run("env", "exec", production, "--", "test", "-e", "/storage/private/photo")
	}, runtimes.RootlessPodman)
}
