//go:build e2e

// This file sets up a Podman with storage of its own, a registry on loopback, and an image made of the machine's static
// busybox.

package services

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// podman holds the environment variables that select a Podman's configuration.
type podman []string

const baseImage = "localhost/base:test"

func newPodman(t testing.TB, registry string) podman {
	dir, err := os.MkdirTemp("", "podman") // Avoid t.TempDir, whose paths are too long for Unix sockets.
	require.NoError(t, err)
	var p podman
	for name, text := range map[string]string{
		"CONTAINERS_CONF": `[containers]
netns = "slirp4netns"
default_ulimits = ["nofile=1024:1024", "nproc=4096:4096"]
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "none"
tmp_dir = "DIR/tmp"`,
		"CONTAINERS_STORAGE_CONF":    "[storage]\ndriver = \"overlay\"\ngraphroot = \"DIR/root\"\nrunroot = \"DIR/run\"\n[storage.options.overlay]\nskip_mount_home = \"true\"",
		"CONTAINERS_REGISTRIES_CONF": fmt.Sprintf("[[registry]]\nlocation = %q\ninsecure = true", registry),
	} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(strings.ReplaceAll(text, "DIR", dir)), 0o600))
		p = append(p, name+"="+filepath.Join(dir, name))
	}
	t.Cleanup(func() {
		p.run(t, "podman rm --all --force --time 0 && podman rmi --all --force")
		require.NoError(t, os.RemoveAll(dir))
	})
	return p
}

// forHosts sets the test's environment variables so that hosts started afterwards use this Podman installation.
func (p podman) forHosts(t testing.TB) podman {
	for _, variable := range p {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, value)
	}
	return p
}

// run runs a shell command line, and returns its output.
func (p podman) run(t testing.TB, line string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.Command("sh", "-ec", line)
	cmd.Env, cmd.Stderr = append(os.Environ(), p...), &stderr
	out, err := cmd.Output()
	require.NoError(t, err, "%s: %s", line, &stderr)
	return strings.TrimSpace(string(out))
}

// importBase creates the image baseImage. The parameter more is a shell command line that adds files to it.
func (p podman) importBase(t testing.TB, more string) podman {
	p.run(t, fmt.Sprintf(`cd %s; mkdir bin; cp "$(command -v busybox)" bin; for name in $(busybox --list); do [ -e "bin/$name" ] || ln -s busybox "bin/$name"; done
		%s
		tar c ./* | podman import --quiet - %s`, t.TempDir(), more, baseImage))
	return p
}

func startRegistry(t testing.TB) (address string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	require.NoError(t, l.Close())
	address, dir := l.Addr().String(), t.TempDir()
	config := filepath.Join(dir, "config.yml")
	require.NoError(t, os.WriteFile(config, fmt.Appendf(nil, "version: 0.1\nstorage: {filesystem: {rootdirectory: %s}}\nhttp: {addr: %q}\n", dir, address), 0o600))
	cmd := exec.Command("docker-registry", "serve", config)
	require.NoError(t, cmd.Start(), "`make programs` installs docker-registry")
	t.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
	require.Eventually(t, func() bool { _, err := get(http.DefaultClient, "http://"+address+"/v2/"); return err == nil }, patience, 50*time.Millisecond)
	return address
}
