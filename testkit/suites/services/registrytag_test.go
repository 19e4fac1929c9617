//go:build e2e

// This file tests, with a real registry and a Podman for each host, that a version stays one image although its tag moves.

package services

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
)

// restlessTag stands before a registry, and points the tag shop:main at the next image whenever somebody has read it.
// So the tag has moved between any two points at which Forgeyard could look at it.
type restlessTag struct {
	t        *testing.T
	registry string

	mu    sync.Mutex
	image int // the tag names the image that serves this number
}

const restlessImages = 8

func (r *restlessTag) move() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.image = min(r.image+1, restlessImages)
	send := func(method, tag string, body io.Reader) *http.Response {
		const manifest = "application/vnd.oci.image.manifest.v1+json"
		request, err := http.NewRequest(method, "http://"+r.registry+"/v2/shop/manifests/"+tag, body)
		assert.NoError(r.t, err)
		request.Header = http.Header{"Accept": {manifest}, "Content-Type": {manifest}}
		answer, err := http.DefaultClient.Do(request)
		assert.NoError(r.t, err)
		assert.Less(r.t, answer.StatusCode, 300)
		return answer
	}
	next := send(http.MethodGet, fmt.Sprint(r.image), nil)
	defer next.Body.Close()
	assert.NoError(r.t, send(http.MethodPut, "main", next.Body).Body.Close())
}

func (r *restlessTag) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: r.registry}).ServeHTTP(w, request)
	if strings.HasSuffix(request.URL.Path, "/manifests/main") {
		r.move()
	}
}

func TestEveryHostRunsOneDigestAlthoughARealRegistrysTagKeepsMoving(t *testing.T) {
	tag := &restlessTag{t: t, registry: startRegistry(t)}
	front := httptest.NewServer(tag)
	defer front.Close()
	builder := newPodman(t, tag.registry).importBase(t, "")
	builder.run(t, fmt.Sprintf(`cd %s; for n in $(seq %d); do
		printf 'FROM %s\nCMD mkdir /www; printf %%s >/www/index.html; exec httpd -f -p $PORT -h /www\n' $n >Dockerfile
		podman build -q -t %s/shop:$n .; podman push -q %[4]s/shop:$n
	done`, t.TempDir(), restlessImages, baseImage, tag.registry))
	tag.move()

	// The stores are made first, so that they are removed after the hosts have stopped.
	address, ctx := front.Listener.Addr().String(), t.Context()
	stores := []podman{newPodman(t, address).forHosts(t), newPodman(t, address), newPodman(t, address)}
	m := newTeam(t, fleet.Options{}, "rollout: {watch: 0s}")
	for i, h := range m.Hosts() {
		stores[i].forHosts(t)
		require.NoError(t, h.Keeper.Kill())
		require.NoError(t, h.Keeper.Start())
	}
	m.await("the keepers are back", func() bool {
		return m.holds(`SELECT count(*) = 3 FROM forge.hosts h WHERE forge.host_present(h) AND 'image-lookup' = ANY (capabilities)`)
	})
	const secondPort = "18093"
	setSecond := func(value string) {
		m.run("env", "set", m.write("second.yaml",
			fmt.Sprintf("{name: %s, hosts: %s, listen: %s, env: {SETTING: %s}, rollout: {watch: 0s}}", secondSite, rollouts.Label, secondPort, value)))
	}
	requireEverywhere := func(page string) {
		t.Helper()
		m.requireServed(page)
		for _, h := range m.Hosts() {
			got, err := get(&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}, "http://"+h.Address.String()+":"+secondPort)
			require.NoError(t, err)
			require.Equal(t, page, got, h.Name)
		}
	}
	service := m.write("service.yaml", "image: "+address+"/shop:main\nhealth: {http: /, steady: 0s}\ndrain: 1s")
	ship := []string{"ship", production, "--commit", "none", "--service", service}

	t.Log("a version that ship has resolved")
	m.run(ship...)
	shipped, first := m.rollout("receipt").Version, m.page("/")
	setSecond("first")
	m.run("env", "deploy", secondSite, shipped, "--wait")
	requireEverywhere(first)

	t.Log("a version that its first host resolves, across a failover")
	m.run("release", "create", "shop", "2", "--file", service)
	owner, _, err := m.RoleOwner(ctx, role, 0)
	require.NoError(t, err)
	r := m.rollout("deploy", "2", "--idempotency-key", "2")
	m.awaitPhase(r, model.Stage)
	require.NoError(t, owner.Kill())
	m.rollout("deploy", "2", "--idempotency-key", "2", "--wait")
	require.NoError(t, owner.Resume(ctx))
	require.NoError(t, m.WaitHealthy(ctx))
	second := m.page("/")
	require.NotEqual(t, first, second)

	t.Log("and across a restore of the fleet's database, with changed settings")
	dump := filepath.Join(m.dir, "dump")
	m.postgresTool("pg_dump", "-Fc", "-f", dump, "forgeyard")
	m.run("env", "deploy", secondSite, "2", "--wait")
	requireEverywhere(second)
	m.postgresTool("pg_restore", "--clean", "--single-transaction", "-d", "forgeyard", dump)
	socket := "unix://" + filepath.Join(m.Nodes()[0].DataDir(), "admin.sock")
	m.await("the database is accepted", func() bool {
		code, _ := m.try("cluster", "recover", "database", "--confirm", m.Cluster().String(), "--endpoint", socket)
		return code == 0
	})
	require.NoError(t, m.WaitHealthy(ctx))
	m.await("the hosts have reported", func() bool { _, out := m.try("env", "status", secondSite); return strings.Count(out, "holds") >= 3 })
	setSecond("second")
	m.run("env", "deploy", secondSite, "2", "--wait")
	requireEverywhere(second)

	t.Log("the tag had really moved")
	m.run(ship...)
	require.NotContains(t, []string{first, second}, m.page("/"))
}

func (m *team) postgresTool(name string, args ...string) {
	cmd, err := m.Postgres().Tool(m.t.Context(), name, args...)
	require.NoError(m.t, err)
	// A restore can deadlock with the daemons' sessions. With a longer timeout here, one of those is aborted instead.
	cmd.Env = append(cmd.Environ(), "PGOPTIONS=-c deadlock_timeout=1min")
	out, err := cmd.CombinedOutput()
	require.NoError(m.t, err, "%s", out)
}
