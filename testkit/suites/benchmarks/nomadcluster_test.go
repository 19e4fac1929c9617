//go:build e2e && linux

// This file sets up a Nomad cluster of three servers and two clients, in a network namespace that has only a loopback
// interface.

package benchmarks

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

const nomadServers, nomadClients = 3, 2

// nomadCommon turns off everything that would look for a service outside the cluster.
const nomadCommon = `
name      = "n%[1]d"
data_dir  = %[2]q
bind_addr = "127.0.0.1"
log_level = "WARN"
disable_update_check = true
ports {
  http = 460%[1]d
  rpc  = 470%[1]d
  serf = 480%[1]d
}
advertise {
  http = "127.0.0.1"
  rpc  = "127.0.0.1"
  serf = "127.0.0.1"
}
consul {
  auto_advertise   = false
  server_auto_join = false
  client_auto_join = false
}
`

const nomadServer = `
server {
  enabled          = true
  bootstrap_expect = 3
  server_join {
    retry_join     = ["127.0.0.1:4800", "127.0.0.1:4801", "127.0.0.1:4802"]
    retry_interval = "1s"
  }
}
autopilot {
  cleanup_dead_servers = false
}
`

const nomadClient = `
client {
  enabled           = true
  servers           = ["127.0.0.1:4700", "127.0.0.1:4701", "127.0.0.1:4702"]
  network_interface = "lo"
  cpu_total_compute = 100000
  gc_max_allocs     = 10000
  gc_disk_usage_threshold = 100
  options = {
    "fingerprint.denylist" = "env_aws,env_azure,env_digitalocean,env_gce,consul,vault"
    "driver.allowlist"     = "raw_exec"
  }
}
plugin "raw_exec" {
  config {
    enabled = true
  }
}
`

type nomad struct {
	dir    string
	inside chan func() // takes functions to run on the only thread that is in the network namespace
	api    *http.Client
	agents [nomadServers + nomadClients]*exec.Cmd
	jobs   int
}

// startNomad returns once both clients are ready.
func startNomad(b *testing.B) *nomad {
	n := &nomad{dir: b.TempDir(), inside: make(chan func())}
	removeNewCgroups(b) // Register it before the cleanup that kills the agents, so that it runs after that cleanup.
	entered := make(chan error)
	go func() {
		runtime.LockOSThread() // The thread is never unlocked, so it exits with this goroutine instead of being reused.
		entered <- enterNewNetwork()
		for f := range n.inside {
			f()
		}
	}()
	b.Cleanup(func() {
		n.api.CloseIdleConnections()
		for i := range n.agents {
			n.kill(i)
		}
		close(n.inside)
	})
	n.api = &http.Client{Transport: &http.Transport{DialContext: func(_ context.Context, network, addr string) (c net.Conn, err error) {
		n.do(func() { c, err = net.DialTimeout(network, addr, time.Second) })
		return c, err
	}}}
	require.NoError(b, <-entered)
	for i := range nomadServers {
		n.start(b, i)
	}
	n.leader(b)
	for i := range nomadClients {
		n.start(b, nomadServers+i)
	}
	n.await(b, "two ready clients", func() bool {
		var nodes []struct{ Status string }
		return n.call(b.Context(), 0, "GET", "/v1/nodes", nil, &nodes) == nil && len(nodes) == nomadClients && nodes[0].Status == "ready" && nodes[1].Status == "ready"
	})
	return n
}

// nomadCgroups lists the top folders of Nomad's control groups, in version 1 and 2.
func nomadCgroups() []string {
	v1, _ := filepath.Glob("/sys/fs/cgroup/*/nomad") // The errors are ignored, because Glob fails only for a malformed pattern.
	v2, _ := filepath.Glob("/sys/fs/cgroup/nomad.slice")
	return append(v1, v2...)
}

// removeNewCgroups registers a cleanup that removes the cgroups that Nomad creates after this call.
// Existing ones are kept, because they may belong to another Nomad.
func removeNewCgroups(b *testing.B) {
	before := nomadCgroups()
	b.Cleanup(func() {
		// Retry, because a cgroup cannot be removed until all of its killed processes have exited.
		require.EventuallyWithT(b, func(c *assert.CollectT) {
			for _, dir := range nomadCgroups() {
				if !slices.Contains(before, dir) {
					assert.NoError(c, removeCgroup(dir))
				}
			}
		}, trialBound, 50*time.Millisecond)
	})
}

// removeCgroup removes a cgroup and its descendants. A cgroup's files cannot be deleted, but disappear with its directory.
func removeCgroup(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if e.IsDir() {
			err = errors.Join(err, removeCgroup(filepath.Join(dir, e.Name())))
		}
	}
	return errors.Join(err, os.Remove(dir))
}

// enterNewNetwork moves the calling thread into a new network namespace, and brings its loopback interface up.
func enterNewNetwork() error {
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		return err
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	lo, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	lo.SetUint16(unix.IFF_UP)
	return unix.IoctlIfreq(fd, unix.SIOCSIFFLAGS, lo)
}

func (n *nomad) do(f func()) {
	done := make(chan struct{})
	n.inside <- func() { defer close(done); f() }
	<-done
}

// start starts Nomad agent i. A Nomad client also gets its own PID and mount namespaces, so that its tasks and their mounts disappear when it exits.
func (n *nomad) start(b *testing.B, i int) {
	base := filepath.Join(n.dir, fmt.Sprint(i))
	config, argv := nomadServer, []string{"nomad", "agent", "-config", base + ".hcl"}
	if i >= nomadServers {
		config, argv = nomadClient, append([]string{"unshare", "--pid", "--mount-proc", "--kill-child"}, argv...)
	}
	require.NoError(b, os.WriteFile(base+".hcl", fmt.Appendf(nil, nomadCommon+config, i, base), 0o600))
	log, err := os.Create(base + ".log")
	require.NoError(b, err)
	defer log.Close()
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Env, cmd.Stdout, cmd.Stderr = []string{"PATH=" + os.Getenv("PATH")}, log, log
	cmd.SysProcAttr = &unix.SysProcAttr{Pdeathsig: unix.SIGKILL}
	n.do(func() { err = cmd.Start() })
	require.NoError(b, err)
	n.agents[i] = cmd
}

func (n *nomad) kill(i int) {
	if cmd := n.agents[i]; cmd != nil {
		_ = cmd.Process.Kill()
		_ = cmd.Wait() // The error is ignored, because it only says that the process was killed.
		n.agents[i] = nil
	}
}

// call asks the HTTP API of agent i.
func (n *nomad) call(ctx context.Context, i int, method, path string, body []byte, answer any) error {
	r, err := http.NewRequestWithContext(ctx, method, fmt.Sprintf("http://127.0.0.1:460%d%s", i, path), bytes.NewReader(body))
	if err != nil {
		return err
	}
	response, err := n.api.Do(r)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s %v", response.Status, text, err)
	}
	return json.Unmarshal(text, answer)
}

// await fails with the agents' logs if a condition does not come true.
func (n *nomad) await(b *testing.B, what string, holds func() bool) {
	for end := time.Now().Add(trialBound); !holds(); <-time.After(50 * time.Millisecond) {
		if time.Now().After(end) {
			for i := range n.agents {
				log, _ := os.ReadFile(filepath.Join(n.dir, fmt.Sprint(i, ".log")))
				b.Logf("agent %d:\n%s", i, log[max(0, len(log)-2000):])
			}
			b.Fatalf("Nomad did not get %s", what)
		}
	}
}

// leader waits until all servers name the same leader.
func (n *nomad) leader(b *testing.B) int {
	var named [nomadServers]string
	n.await(b, "a leader", func() bool {
		for i := range named {
			if n.call(b.Context(), i, "GET", "/v1/status/leader", nil, &named[i]) != nil || named[i] != named[0] {
				return false
			}
		}
		return strings.HasPrefix(named[0], "127.0.0.1:470")
	})
	return int(named[0][len(named[0])-1] - '0')
}

// submit sends Nomad server i a batch job that runs the script count times. It retries until the server accepts the job.
func (n *nomad) submit(b *testing.B, i, count int, script string) {
	n.await(b, "a job", func() bool { return n.offer(b.Context(), i, count, script) == nil })
}

// offer makes one attempt to submit a job. All attempts until one succeeds use the same job name.
func (n *nomad) offer(ctx context.Context, i, count int, script string) error {
	quoted, err := json.Marshal(script)
	if err != nil {
		return err
	}
	job := fmt.Appendf(nil, `{"Job": {"ID": "job-%d", "Type": "batch", "Datacenters": ["dc1"], "TaskGroups": [{"Name": "g", "Count": %d,
		"EphemeralDisk": {"SizeMB": 10}, "Tasks": [{"Name": "t", "Driver": "raw_exec", "Config": {"command": "/bin/sh", "args": ["-c", %s]},
		"LogConfig": {"MaxFiles": 1, "MaxFileSizeMB": 1}, "Resources": {"CPU": 10, "MemoryMB": 32}}]}]}}`, n.jobs, count, quoted)
	if err := n.call(ctx, i, "POST", "/v1/jobs", job, new(struct{})); err != nil {
		return err
	}
	n.jobs++
	return nil
}

// awaitQuiet waits until no Nomad allocation is pending or running.
func (n *nomad) awaitQuiet(b *testing.B) {
	n.await(b, "its allocations ended", func() bool {
		var open []struct{}
		const filter = "ClientStatus+==+pending+or+ClientStatus+==+running"
		return n.call(b.Context(), 0, "GET", "/v1/allocations?task_states=false&filter="+filter, nil, &open) == nil && len(open) == 0
	})
}
