// This file tests the keeper with real processes. It covers workers, services that have only files, the users that services run as, and a full disk.

package host_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/host"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func (m *machine) read(elem ...string) string {
	text, _ := os.ReadFile(m.path(elem...)) // The error is ignored, because callers poll until the file appears.
	return string(text)
}

// worker is a script that is hard to stop: it ignores SIGTERM, and starts a child in a new session. Both processes
// hold a file lock. If either survives, the next start of the script fails to get the lock, and records that.
const worker = `#!/bin/sh
trap '' TERM
cd "$FORGEYARD_DATA"
exec 9>lock
flock -n 9 || echo "second copy" >>starts
setsid sleep 600 &
echo $PPID >supervisor
echo "$FORGEYARD_VERSION" >>starts
wait
`

func TestTwoCopiesOfAWorkerNeverRunAtOnce(t *testing.T) {
	t.Parallel()
	m := startMachine(t)
	version := func(v string) wire.Instance {
		return m.instance(v, "", model.Service{Run: []string{"./work"}, Drain: model.Duration(100 * time.Millisecond)}, map[string]string{"work": worker})
	}
	awaitStarts := func(want string) {
		t.Helper()
		m.until("the starts "+want, func() bool { return len(strings.Fields(m.read("data", "starts"))) >= len(strings.Fields(want)) })
		require.Equal(t, strings.Fields(want), strings.Fields(m.read("data", "starts")))
	}
	m.deploy(version("1"), 0)
	awaitStarts("1")
	m.advance(m.rollout(version("2")), model.Applied)
	awaitStarts("1 2")
	m.abort()
	awaitStarts("1 2 1")

	err := host.Keep(context.Background(), host.KeeperConfig{Dir: m.dir, Logger: slog.Default()})
	require.ErrorContains(t, err, "FY-KEEPER-001")

	// Kill the keeper and the supervisor together. That orphans the worker's child process, which the restarted keeper must then kill.
	supervisor, err := strconv.Atoi(strings.TrimSpace(m.read("data", "supervisor")))
	require.NoError(t, err)
	require.NoError(t, m.keeper.Signal(syscall.SIGSTOP))
	require.NoError(t, m.keeper.WaitPaused(t.Context()))
	require.NoError(t, syscall.Kill(supervisor, syscall.SIGKILL))
	require.NoError(t, m.keeper.Kill())
	m.until("the link misses the keeper", func() (missed bool) { m.with(func() { missed = m.keeperError != "" }); return missed })
	m.startKeeper()
	awaitStarts("1 2 1 1")
}

func archive(t *testing.T, name, content string) string {
	var packed bytes.Buffer
	z := gzip.NewWriter(&packed)
	w := tar.NewWriter(z)
	require.NoError(t, w.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: int64(len(content))}))
	_, err := w.Write([]byte(content))
	require.NoError(t, err)
	require.NoError(t, w.Close())
	require.NoError(t, z.Close())
	return packed.String()
}

func TestFileOnlyServiceRevertsToItsOldFilesIfItsCheckFails(t *testing.T) {
	t.Parallel()
	m := startMachine(t)
	site := func(version, name, page string) wire.Instance {
		return m.instance(version, "", model.Service{
			Unpack:   "site.tgz",
			Activate: []string{"sh", "-c", `cat ../../current/www/index.html >>"$FORGEYARD_DATA/activated"`},
			Check:    []string{"grep", "-q", "good", "www/index.html"}, Health: model.Health{Within: model.Duration(2 * time.Second)},
		}, map[string]string{"site.tgz": archive(t, name, page)})
	}
	m.deploy(site("1", "www/index.html", "good "), 0)
	require.Contains(t, m.advance(m.rollout(site("2", "www/index.html", "broken ")), model.Applied).Failure, "not healthy within 2s: check:")
	require.Equal(t, "good broken good ", m.read("data", "activated"))
	require.Equal(t, "good ", m.read("current", "www", "index.html"))

	require.Contains(t, m.advance(m.rollout(site("3", "../outside", "good")), model.Staged).Failure, "FY-TAR-001")
	left, err := os.ReadDir(m.path("staging"))
	require.NoError(t, err)
	require.Empty(t, left)
}

func TestEachEnvironmentHasItsOwnUser(t *testing.T) {
	if os.Geteuid() != 0 {
		sample.Unavailable(t, "only root can change the user")
	}
	t.Parallel()
	m := newMachine(t)
	m.option = "users"
	m.startKeeper()
	m.startLink()
	blog := m.about("blog/production")
	private := []string{m.setSecret(shop, "TOKEN", "of-the-shop"), m.path("data"), m.path("state.json"), m.path("output.log"), filepath.Join(m.dir, "link")}
	m.setSecret(blog.name, "TOKEN", "of-the-blog")
	run := func(d *daemon, script string) string {
		service := model.Service{Run: []string{"./run"}, Secrets: []string{"TOKEN"}, Writable: []string{"tmp"}, Volumes: map[string]string{"db": "db"}}
		d.deploy(d.instance("1", "", service, map[string]string{
			"run": "#!/bin/sh\n" + script + "\ntouch ~/mine tmp/session db/rows && echo user $(id -u) groups $(id -G) token $TOKEN pid $$\nexec sleep 600\n",
		}), 0)
		d.until("its output", func() bool { return strings.Contains(d.output(1), " pid ") })
		return d.output(100)
	}
	shopSays := run(m.daemon, "")
	require.Contains(t, shopSays, "user 60706 groups 60706 token ***")
	private = append(private, "/proc/"+strings.TrimSpace(shopSays[strings.LastIndex(shopSays, " "):])+"/environ")
	private = append(private, m.path("revisions", m.live.Instance.Revision.ID, "tmp", "session"), m.path("volumes", "db", "rows"), m.path("user.json"))
	for _, path := range private {
		_, err := os.Stat(path)
		require.NoError(t, err)
	}
	blogSays := run(blog, fmt.Sprintf("for f in %s; do test -r $f && echo can read $f; done; test -w VERSION && echo can write", strings.Join(private, " ")))
	require.Contains(t, blogSays, "user 60707 groups 60707 token ***")
	require.NotContains(t, blogSays, "can ")
}

func TestOldVersionKeepsServingWhenTheNewOneFillsTheDisk(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	if err := syscall.Mount("tmpfs", m.dir, "tmpfs", 0, "size=70m"); err != nil {
		sample.Unavailable(t, "no small file system can be mounted: "+err.Error())
	}
	t.Cleanup(func() { require.NoError(t, syscall.Unmount(m.dir, syscall.MNT_DETACH)) })
	m.startKeeper()
	m.startLink()
	m.deploy(m.web("1"), 0)
	stop := m.traffic()

	large := m.webService()
	large.Unpack = "large.tgz"
	files := map[string]string{"large.tgz": archive(t, "zeros", string(make([]byte, 7<<20)))}
	require.Contains(t, m.advance(m.rollout(m.instance("2", m.listen(), large, files)), model.Staged).Failure, "the disk has room for")

	greedy := m.webService()
	greedy.Run = append([]string{"sh", "-c", `head -c 80000000 /dev/zero >"$FORGEYARD_DATA/all"; exec "$0" "$@"`}, greedy.Run...)
	require.Contains(t, m.advance(m.rollout(m.instance("3", m.listen(), greedy, nil)), model.Committed).Failure, "no space left")
	require.NoError(t, os.Remove(m.path("data", "all")))
	m.await("the state is stored again", func(r wire.Report) bool { return r.Problem == "" })
	require.Len(t, stop(), 2, "only version 1 has answered")
	m.deploy(m.web("4"), 0)
}
