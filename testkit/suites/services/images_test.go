//go:build e2e

// This file tests that an image behaves as it does under `docker run`, keeps its volumes, and gains no rights on its
// host.

package services

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
)

// uploadsImage holds the Dockerfile instructions of a test image. The container logs each start to its volume, serves that volume
// on port 80 as a non-root user, and stops on SIGQUIT. It writes its host name to a second VOLUME, nested inside the first.
const uploadsImage = `RUN mkdir -p /storage/private /storage/a/inner /public && echo from the image >/storage/starts && chown -R 1234:1234 /storage && chmod 700 /storage/private
RUN echo style >/style && ln -s /style /public/site.css
RUN echo 'hostname >>/storage/a/inner/names; echo "is process $$ with $(grep NoNewPrivs /proc/self/status | xargs)"' >/entry
RUN echo 'echo "$1 $FORGEYARD_VERSION" >>/storage/starts; trap "echo stopped by QUIT; exit" QUIT; httpd -f -p 80 -h /storage & wait' >>/entry
USER 1234:1234
VOLUME /storage /storage/a/inner
STOPSIGNAL SIGQUIT
ENTRYPOINT ["sh", "/entry"]
CMD ["default"]`

func (m *team) page(path string) string {
	m.t.Helper()
	text, err := get(&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}, "http://"+m.addresses[0]+path)
	require.NoError(m.t, err)
	return text
}

func TestContainerServicesFollowDockerSemantics(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		var opts fleet.Options
		if os.Geteuid() == 0 {
			opts.KeeperFlags = []string{"--users", "--images", "shop/*"}
		}
		m := newSoloTeam(t, rt, opts, "")
		h, archive := m.Hosts()[0], rt.Build(t, "localhost/uploads", uploadsImage)
		dir := filepath.Join(h.Dir(), "environments", production)
		release := func(version, more string) string {
			service := m.write("service.yaml", "image: image\nport: 80\nhealth: {steady: 100ms}\ndrain: 20s\n"+more)
			m.run("release", "create", "shop", version, "--file", archive, "--file", service)
			return version
		}

		t.Log("a VOLUME that is not kept is a warning in the plan, the receipt and the status")
		const warning = "VOLUME /storage"
		require.Contains(t, m.run("env", "plan", production, release("1", ""), "-o", "json"), warning)
		require.Contains(t, m.rollout("deploy", "1", "--wait").Receipt.Warning, warning)
		require.Contains(t, m.run("env", "status", production, "-o", "json"), warning)
		require.Equal(t, "from the image\ndefault 1\n", m.page("/starts"))

		t.Log("the keeper is killed while it fills a volume")
		const kept = "volumes: {storage: /storage}\nargs: [kept]\n"
		m.await("the host has seen the new files", func() bool {
			return strings.Contains(m.run("env", "status", production, "-o", "json"), "unkept_changed")
		})
		refusal, said := m.try("env", "deploy", production, release("2", kept))
		require.Equal(t, 5, refusal, said)
		m.rollout("deploy", "2", "--yes")
		partial := filepath.Join(dir, "volumes/.storage.filling")
		m.await("the filling has begun", func() bool { _, err := os.Stat(partial); return err == nil })
		require.NoError(t, h.Keeper.Kill())
		require.NoDirExists(t, filepath.Join(dir, "volumes/storage"))
		// The error is ignored, because the half-filled volume may already belong to another user.
		_ = os.WriteFile(filepath.Join(partial, "starts"), []byte("from th"), 0o644)
		require.NoError(t, h.Keeper.Start())
		m.await("the rollout has been reverted", func() bool { return m.holds(`SELECT finished_at IS NOT NULL FROM forge.rollouts WHERE version = '2'`) })
		require.Empty(t, m.rollout("deploy", "2", "--wait", "--yes").Receipt.Warning)
		require.Equal(t, "from the image\nkept 2\n", m.page("/starts"))
		require.Equal(t, "1234 700\n", m.run("env", "exec", production, "--", "stat", "-c", "%u %a", "/storage/private"))

		t.Log("the volume outlasts a deployment and a rollback")
		m.rollout("deploy", release("3", kept+`static: {/assets/: "image:/public"}`+"\ninit: false\nshm_size: 200m"), "--wait")
		require.Contains(t, m.run("env", "exec", production, "--", "grep", "/dev/shm", "/proc/mounts"), "size=204800k")
		require.Equal(t, "style\n", m.page("/assets/site.css"))
		m.awaitOutput("logs", "2 stopped by QUIT")
		m.rollout("rollback", "--wait")
		require.Equal(t, "from the image\nkept 2\nkept 3\nkept 2\n", m.page("/starts"))
		require.Equal(t, strings.Repeat("shop-production\n", 3), m.page("/a/inner/names"))
		m.awaitOutput("logs", "3 stopped by QUIT")
		require.Regexp(t, `(?s)2 is process \d\d? with NoNewPrivs: 1\n.*3 is process 1 with NoNewPrivs: 1\n`, m.run("env", "logs", production))
		require.NotContains(t, m.run("env", "logs", production), "2 is process 1 ")

		t.Log("limits")
		m.run("release", "create", "shop", "4", "--file", archive, "--file", m.write("service.yaml",
			"image: image\nrun: [sh, -c, 'x=x; while :; do x=$x$x; done']\nlimits: {memory: 48MiB, cpus: 0.5}"))
		code, out := m.try("env", "deploy", production, "4", "--drop-volume", "storage", "--wait", "-o", "json")
		require.Equal(t, 1, code, out)
		if rt.Kind == runtimes.RootlessPodman { // Rootless Podman cannot enforce the limits here, because the test has no systemd.
			require.Contains(t, out, "would ignore them")
		} else {
			require.Contains(t, out, "killed for lack of memory")
			m.checkContainersKeepTheirUser(rt, dir)
		}

		m.checkFailuresAreExplained(rt, archive)
		m.run("env", "delete", production, "--yes")
		m.await("the host has forgotten the environment", func() bool { _, err := os.Stat(filepath.Join(dir, "state.json")); return err != nil })
		require.FileExists(t, filepath.Join(dir, "volumes/storage/starts"))
		if rt.Kind == runtimes.RootlessPodman {
			rt.Sh(t, "podman unshare rm -r "+dir+"/volumes") // Delete the volumes through Podman, because their files belong to subordinate user ids.
		}
	})
}

func ownerOf(t testing.TB, path string) uint32 {
	info, err := os.Stat(path)
	require.NoError(t, err)
	return info.Sys().(*syscall.Stat_t).Uid
}

// checkContainersKeepTheirUser checks the user ids under which containers run. It needs a keeper with --users and --images 'shop/*'. dir is the folder of
// shop/production.
func (m *team) checkContainersKeepTheirUser(rt *runtimes.Runtime, dir string) {
	const subordinate = 0x70010000 // the first subordinate id of the host's second environment
	user := map[runtimes.Kind]int{runtimes.Podman: subordinate, runtimes.Docker: 60707}[rt.Kind]
	const worker = "run: [sleep, '600']\nhealth: {steady: 100ms}\ndrain: 1s\n"
	t, root := m.t, rt.Build(m.t, "localhost/root", "USER 0")
	deploy := func(environment, version string) (int, string) {
		m.run("env", "set", m.write("other.yaml", "name: "+environment+"\nhosts: [other]\nrollout: {watch: 0s}"))
		return m.try("env", "deploy", environment, version, "--wait", "-o", "json")
	}
	m.run("host", "label", m.Hosts()[0].Name, "other")
	for _, project := range []string{"shop", "blog"} {
		m.run("release", "create", project, "root", "--file", root, "--file", m.write("service.yaml", "image: image\n"+worker))
	}
	_, out := deploy("blog/other", "root")
	require.Contains(t, out, "does not let blog/other run images")

	t.Log("a container gives its data folder to the user of production")
	code, out := deploy("shop/other", "root")
	require.Zero(t, code, out)
	other := filepath.Join(dir, "../other")
	m.run("env", "exec", "shop/other", "--", "sh", "-c", "cd $FORGEYARD_DATA; touch mine theirs; chown 999 theirs; chown 60706 .")
	if rt.Kind == runtimes.Podman {
		require.EqualValues(t, user, ownerOf(t, other+"/data/mine"), "root in the container is the environment's user")
		require.EqualValues(t, subordinate+60706, ownerOf(t, other+"/data"))
	}
	// Make each parent folder accessible to all users, so that the service's process can reach its files.
	for _, folder := range []string{"", "/..", "/../..", "/../../..", "/../../../..", "/../../../../.."} {
		require.NoError(t, os.Chmod(filepath.Clean(other+folder), 0o755))
	}
	m.run("release", "create", "shop", "plain", "--file", m.write("service.yaml", worker))
	code, out = deploy("shop/other", "plain")
	require.Zero(t, code, out)
	require.Equal(t, fmt.Sprintln(user), m.run("env", "exec", "shop/other", "--", "sh", "-c", "touch ~/plain && id -u"))
	if rt.Kind != runtimes.Podman {
		return
	}

	t.Log("an environment that began without an image gets a user namespace too")
	for _, version := range []string{"plain", "root"} {
		code, out = deploy("shop/third", version)
		require.Zero(t, code, out)
		m.run("env", "exec", "shop/third", "--", "sh", "-c", "touch $FORGEYARD_DATA/"+version)
	}
	require.EqualValues(t, subordinate+1<<16, ownerOf(t, other+"/../third/data/root"))
	require.Contains(t, out, "host user shop/third --namespace")
	m.run("release", "create", "shop", "volume", "--file", root, "--file", m.write("service.yaml", "image: image\nvolumes: {kept: /kept}\n"+worker))
	code, out = deploy("shop/third", "volume")
	require.Zero(t, code, out)
	m.run("env", "exec", "shop/third", "--", "touch", "/kept/file")

	t.Log("an environment of the last release gets a user namespace only when it is converted")
	change := "forgeyard host user shop/other --namespace --dir " + m.Hosts()[0].Dir()
	refusal, err := m.shell(change).CombinedOutput()
	require.Error(t, err)
	require.Contains(t, string(refusal), "stop it first")
	m.run("env", "stop", "shop/other", "--yes", "--wait")
	keeper := m.Hosts()[0].Keeper
	require.NoError(t, keeper.Kill())
	rt.Sh(t, "cd "+other+"; rm user.json; chown 60707:60707 data; chown 0:0 data/mine; chown 999:999 data/theirs")
	require.NoError(t, keeper.Start())
	stat := func() string {
		m.await("the image is deployed", func() bool { code, _ := deploy("shop/other", "root"); return code == 0 })
		return m.run("env", "exec", "shop/other", "--", "stat", "-c", "%u", "/forgeyard/data/theirs", "/forgeyard/data/mine")
	}
	require.Equal(t, "999\n0\n", stat())
	m.run("env", "stop", "shop/other", "--yes", "--wait")
	m.await("the conversion finds no process", func() bool { return m.shell(change).Run() == nil })
	require.Equal(t, "999\n0\n", stat())
	require.EqualValues(t, subordinate+999, ownerOf(t, other+"/data/theirs"))
}
