//go:build e2e

// This file measures how long a rollout, a switch, an abort and a push take with real processes, and a rollout to 300
// simulated hosts.

package services

import (
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/examples"
	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
	"github.com/forgeyard/forgeyard/transport/pki"
)

const trials = 9

// reportMedians reports the median of each measurement. It omits the first run, which warms the caches.
func reportMedians(b *testing.B, figures map[string][]time.Duration) {
	for unit, all := range figures {
		slices.Sort(all[1:])
		b.ReportMetric(all[1+len(all[1:])/2].Seconds()*1000, unit)
	}
	b.ReportMetric(0, "ns/op")
}

// switches polls each host every 2 ms. The returned function reports when the first and the last host began to answer with text.
func (m *team) switches(text string) func() (first, last time.Time) {
	var asking sync.WaitGroup
	at, begun := make([]time.Time, len(m.addresses)), time.Now()
	c := &http.Client{Transport: &http.Transport{}}
	for i, address := range m.addresses {
		asking.Go(func() {
			for ; at[i].IsZero() && time.Since(begun) < patience; <-time.After(2 * time.Millisecond) {
				if got, _ := get(c, "http://"+address); strings.Contains(got, text) {
					at[i] = time.Now()
				}
			}
		})
	}
	return func() (first, last time.Time) {
		asking.Wait()
		c.CloseIdleConnections()
		require.NotContains(m.t, at, time.Time{})
		return slices.MinFunc(at, time.Time.Compare), slices.MaxFunc(at, time.Time.Compare)
	}
}

// ownStart measures how long the service alone takes from its start to its first response.
func ownStart(b *testing.B) time.Duration {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(b, err)
	require.NoError(b, l.Close())
	exe, err := os.Executable()
	require.NoError(b, err)
	cmd, begun := exec.Command(exe, "service"), time.Now()
	cmd.Env = []string{fmt.Sprint("PORT=", l.Addr().(*net.TCPAddr).Port)}
	require.NoError(b, cmd.Start())
	defer func() { _, _ = cmd.Process.Kill(), cmd.Wait() }()
	for c := (&http.Client{Transport: &http.Transport{}}); ; <-time.After(time.Millisecond) {
		if _, err := get(c, "http://"+l.Addr().String()); err == nil || time.Since(begun) > patience {
			return time.Since(begun)
		}
	}
}

func BenchmarkRollout(b *testing.B) {
	const service = "health: {http: /up, steady: 0s}"
	m, figures := newTeam(b, fleet.Options{Fsync: true}, "rollout: {watch: 0s}"), map[string][]time.Duration{}
	add := func(unit string, d time.Duration) { figures[unit] = append(figures[unit], d) }
	var live string
	for range trials + 1 {
		live = m.release("", service)
		own, switched, begun := ownStart(b), m.switches(live), time.Now()
		r := m.rollout("deploy", live)
		first, last := switched()
		add("live-p50-ms", m.rollout("receipt", r.ID).FinishedAt.Sub(begun)-own)
		add("spread-p50-ms", last.Sub(first))
	}
	settings, err := os.ReadFile(filepath.Join(m.dir, "production.yaml"))
	require.NoError(b, err)
	m.run("env", "set", m.write("soak.yaml", strings.Replace(string(settings), "watch: 0s", "canary: 3, soak: 1h", 1)))
	for range trials + 1 {
		m.awaitPhase(m.rollout("deploy", m.release("", service)), model.Soak)
		back, begun := m.switches(live), time.Now()
		m.rollout("abort", "--wait")
		first, last := back()
		require.True(b, first.After(begun))
		add("abort-p50-ms", last.Sub(begun))
	}
	reportMedians(b, figures)
}

// BenchmarkVariableBesideRestart compares the durations of `env var set` and `env restart --wait`, which it runs alternately on three hosts.
func BenchmarkVariableBesideRestart(b *testing.B) {
	m, figures := newTeam(b, fleet.Options{Fsync: true}, "rollout: {watch: 0s}"), map[string][]time.Duration{}
	m.rollout("deploy", m.release("", "health: {http: /up, steady: 0s}"), "--wait")
	measure := func(unit string, args ...string) {
		begun := time.Now()
		m.run(args...)
		figures[unit] = append(figures[unit], time.Since(begun))
	}
	for i := range trials + 1 {
		measure("restart-p50-ms", "env", "restart", production, "--wait")
		measure("var-set-p50-ms", envVar("set", fmt.Sprint("ROUND=", i))...)
	}
	reportMedians(b, figures)
	median := func(unit string) float64 { return float64(slices.Sorted(slices.Values(figures[unit][1:]))[trials/2]) }
	b.ReportMetric(median("var-set-p50-ms")/median("restart-p50-ms"), "x-restart")
}

// BenchmarkPushToLive measures the time from the end of `git push` until all hosts serve the new text.
// It subtracts the time spent in the jobs' commands, and the example's health.steady period.
func BenchmarkPushToLive(b *testing.B) {
	m := newTeam(b, fleet.Options{Fsync: true, Git: true}, "")
	repo, head := pushes.NewRepo(b, filepath.Join(m.GitDir(), "hello.git")), ""
	m.run("repo", "add", "local", "hello", "--release", "main=hello/stable")
	_, port, _ := net.SplitHostPort(m.addresses[0])
	m.run("env", "set", m.write("hello.yaml", "name: hello/dev\nhosts: env=production\nfollow: hello/stable\nlisten: "+port))
	cache, err := exec.Command("go", "env", "GOCACHE").Output()
	require.NoError(b, err)
	var took []time.Duration
	for i := range trials + 1 {
		files, greeting := pushes.Files{"go.mod": "module hello\n\ngo 1.22\n"}, fmt.Sprintf("Hello %d from", i)
		for _, name := range []string{".forgeyard.yaml", "main.go", "main_test.go", "service.yaml"} {
			text, err := fs.ReadFile(examples.Hello, "hello/"+name)
			require.NoError(b, err)
			files[name] = strings.NewReplacer("Hello from", greeting, "secrets: [ADMIN_TOKEN]", "", "/tmp/hello-go-cache", strings.TrimSpace(string(cache))).Replace(string(text))
		}
		head = repo.Commit("refs/heads/main", head, files)
		pushed := time.Now()
		_, last := m.switches(greeting)()
		var commands time.Duration
		var jobs []struct {
			Leases []struct{ Duration model.Duration }
		}
		var run string
		require.NoError(b, m.Query(b.Context(), `SELECT run_id FROM forge.builds WHERE commit = $1`, []any{head}, &run))
		require.NoError(b, m.Nodes()[0].Call(b.Context(), http.MethodGet, "/v1/runs/"+run, nil, &struct{ Jobs any }{&jobs}))
		for _, j := range jobs {
			commands += time.Duration(j.Leases[0].Duration)
		}
		require.NotZero(b, commands)
		took = append(took, last.Sub(pushed)-commands-200*time.Millisecond)
	}
	reportMedians(b, map[string][]time.Duration{"p50-ms": took})
}

// loopback gives each simulated host a real socket.
type loopback struct{ b *testing.B }

func (l loopback) Listen(address string) net.PacketConn {
	conn, err := net.ListenPacket("udp", address)
	require.NoError(l.b, err)
	return conn
}
func (loopback) Plug(string)   {}
func (loopback) Unplug(string) {}

// BenchmarkManyHosts measures the time from a rollout request until 300 hosts serve the new version. The hosts
// use real disks, and run real keepers and links inside this process. Only the service's processes are simulated.
func BenchmarkManyHosts(b *testing.B) {
	// Run without the network relay. It would share this process with the hosts, and on a busy machine its delays cause elections.
	m := newTeam(b, fleet.Options{Fsync: true, Unrelayed: true}, "")
	var hosts []*hosttest.Host
	for i := range 300 {
		name := fmt.Sprint("web", i)
		issued, err := m.Authority().Issue(pki.Subject{Kind: pki.KindHost, ID: name}, pki.Validity{})
		require.NoError(b, err)
		identity, err := issued.Identity(m.Authority())
		require.NoError(b, err)
		h := hosttest.Start(b, hosttest.Config{
			Dir: filepath.Join(m.dir, name), Identity: identity, Network: loopback{b}, Address: "127.0.0.1:0",
			Daemons: []string{m.Nodes()[i%3].AgentAddress()}, Logger: slog.New(slog.DiscardHandler),
		})
		b.Cleanup(h.Stop)
		hosts = append(hosts, h)
		m.run("host", "label", name, "env=many")
	}
	m.run("env", "set", m.write("many.yaml", "name: shop/production\nhosts: env=many\nlisten: 8080\nrollout: {watch: 0s}"))
	m.await("all are present", func() bool { return m.holds(`SELECT bool_and(forge.host_present(h)) FROM forge.hosts h`) })
	var took []time.Duration
	for i := range 4 {
		version := fmt.Sprint("2.0.", i)
		m.run("release", "create", "shop", version, "--file", m.write(model.DefaultServiceFile, "run: [serve]\nhealth: {http: /up, steady: 0s}"))
		begun := time.Now()
		m.rollout("deploy", version)
		for _, h := range hosts {
			m.await(h.Name+" serves it", func() bool { _, got := h.Request(production); return got == version })
		}
		took = append(took, time.Since(begun))
	}
	reportMedians(b, map[string][]time.Duration{"p50-ms": took})
}
