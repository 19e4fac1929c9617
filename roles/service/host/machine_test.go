// This file implements a test host that uses real processes. The keeper runs as a child process, and the link runs inside the test's process.

package host_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/host"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/pki"
)

type machine struct {
	*daemon
	dir, self string
	option    string // an option for the keeper
	public    string
	client    *http.Client
	dialer    *transport.Endpoint
	keeper    *fleet.Process
	keeperLog string
	stopLink  func()
}

// newMachine returns a host on which nothing runs yet.
func newMachine(t testing.TB) *machine {
	loopback := func() net.PacketConn {
		conn, err := net.ListenPacket("udp", "127.0.0.1:0")
		require.NoError(t, err)
		return conn
	}
	m := &machine{daemon: newDaemon(t, loopback(), pki.Validity{}), client: &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 100}, Timeout: time.Minute}}
	m.dialer = m.endpoint(loopback(), m.identity(pki.KindHost, "web-1", pki.Validity{}))
	public, err := fleet.FreeAddress("tcp")
	require.NoError(t, err)
	m.public = public.String()
	m.self, err = os.Executable()
	require.NoError(t, err)
	m.dir, err = os.MkdirTemp("", "fyhost") // Avoid t.TempDir, because other users may not access the folders below it.
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(m.dir)) })
	return m
}

func startMachine(t testing.TB) *machine {
	m := newMachine(t)
	m.startKeeper()
	m.startLink()
	return m
}

func (m *machine) startKeeper() {
	log := filepath.Join(m.t.TempDir(), "keeper.log")
	keeper, err := fleet.StartProcess("keeper", m.self, []string{"keeper", m.dir, m.option}, []string{"GORACE=atexit_sleep_ms=0"}, "/", log)
	require.NoError(m.t, err)
	m.keeper, m.keeperLog = keeper, log
	m.t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		err := keeper.Stop(ctx)
		text, _ := os.ReadFile(log)
		if err != nil || m.t.Failed() || strings.Contains(string(text), "DATA RACE") {
			m.t.Errorf("the keeper (%v):\n%s", err, text)
		}
	})
}

func (m *machine) startLink() {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		host.Link(ctx, host.LinkConfig{Endpoint: m.dialer, Daemons: []string{m.address}, Dir: m.dir, Logger: slog.New(slog.DiscardHandler)})
	})
	m.stopLink = func() { cancel(); running.Wait() }
	m.t.Cleanup(m.stopLink)
}

func (m *machine) path(elem ...string) string {
	return filepath.Join(m.dir, "environments", shop, filepath.Join(elem...))
}

func (m *machine) setSecret(environment, name, value string) string {
	file := filepath.Join(m.dir, "secrets", environment, name)
	require.NoError(m.t, os.MkdirAll(filepath.Dir(file), 0o755))
	require.NoError(m.t, os.WriteFile(file, []byte(value+"\n"), 0o644))
	return file
}

func (m *machine) listen() string { return strings.TrimPrefix(m.public, "127.0.0.1") }

func (m *machine) webService(faults ...string) model.Service {
	return model.Service{Run: append([]string{m.self, "service"}, faults...), Health: model.Health{HTTP: "/up"}}
}

func (m *machine) web(version string, faults ...string) wire.Instance {
	return m.instance(version, m.listen(), m.webService(faults...), nil)
}

// call sends a request to the service. It returns the response body if the status is 200, and otherwise a description of the failure.
func (m *machine) call(method, path, body string) string {
	req, _ := http.NewRequest(method, "http://"+m.public+path, strings.NewReader(body))
	res, err := m.client.Do(req)
	if err != nil {
		return err.Error()
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil || res.StatusCode != http.StatusOK {
		return fmt.Sprint(res.StatusCode, err)
	}
	return string(text)
}

func (m *machine) get(path string) string { return m.call(http.MethodGet, path, "") }

func (m *machine) servingPID() int {
	pid, err := strconv.Atoi(m.get("/pid"))
	require.NoError(m.t, err)
	return pid
}

// alive reports whether a process runs. A zombie counts as dead, because there may be no parent to reap it.
func alive(pid int) bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	return err == nil && !strings.Contains(string(stat), ") Z ")
}

func (m *machine) awaitEnd(pid int) {
	m.t.Helper()
	m.until(fmt.Sprint("the end of process ", pid), func() bool { return !alive(pid) })
}

func (m *machine) kill(pid int) {
	require.NoError(m.t, syscall.Kill(pid, syscall.SIGKILL))
	m.awaitEnd(pid)
}

// traffic keeps sending GETs and POSTs on keep-alive connections. The returned function stops it, and returns how often each response was received.
func (m *machine) traffic() (stop func() map[string]int) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	var mu sync.Mutex
	var clients sync.WaitGroup
	answers := map[string]int{}
	for _, request := range [][2]string{{http.MethodGet, ""}, {http.MethodPost, "+"}, {http.MethodPost, "+"}} {
		clients.Go(func() {
			for ctx.Err() == nil {
				answer := m.call(request[0], "/", request[1])
				mu.Lock()
				answers[answer]++
				mu.Unlock()
				<-time.After(time.Millisecond)
			}
		})
	}
	stop = func() map[string]int { cancel(); clients.Wait(); return answers }
	m.t.Cleanup(func() { stop() })
	return stop
}
