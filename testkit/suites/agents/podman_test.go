//go:build e2e

// This file sets up a Podman with storage of its own, and an image made of the machine's static busybox.

package agents

import (
	"archive/tar"
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const (
	image = "localhost/busybox:test"
	// runArgs are container options that need no more privileges than the test has, and allow no network access.
	runArgs = "--network none --pull never --ulimit nofile=1024:1024 --ulimit nproc=4096:4096"
)

// podman is the podman command line, with its global options.
type podman []string

func newPodman(t testing.TB) podman {
	dir := scratch(t)
	p := podman{
		"podman", "--root", filepath.Join(dir, "root"), "--runroot", filepath.Join(dir, "run"), "--tmpdir", filepath.Join(dir, "tmp"),
		"--runtime", "runc", "--storage-driver", "vfs", "--cgroup-manager", "cgroupfs", "--events-backend", "none",
	}
	file := filepath.Join(dir, "image.tar")
	write(t, file, busyboxTar(t))
	p.run(t, "import", "--quiet", "--change", "ENV=OF_IMAGE=yes", "--change", "USER=1234", "--change", "ENTRYPOINT=/bin/false", file, image)
	t.Cleanup(func() {
		p.run(t, "rm", "--all", "--force", "--time", "0")
		p.run(t, "rmi", "--all", "--force")
		if os.Getuid() != 0 {
			p.run(t, "system", "migrate") // This stops the background process that keeps rootless Podman's namespace alive.
		}
	})
	return p
}

func busyboxTar(t testing.TB) string {
	path, err := exec.LookPath("busybox")
	require.NoError(t, err, "`make programs` installs busybox-static")
	program, err := os.ReadFile(path)
	require.NoError(t, err)
	applets, err := exec.Command(path, "--list").Output()
	require.NoError(t, err)
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	require.NoError(t, w.WriteHeader(&tar.Header{Name: "bin/", Typeflag: tar.TypeDir, Mode: 0o755}))
	require.NoError(t, w.WriteHeader(&tar.Header{Name: "bin/busybox", Mode: 0o755, Size: int64(len(program))}))
	_, err = w.Write(program)
	require.NoError(t, err)
	for name := range strings.FieldsSeq(string(applets)) {
		if name != "busybox" {
			require.NoError(t, w.WriteHeader(&tar.Header{Name: "bin/" + name, Typeflag: tar.TypeSymlink, Linkname: "busybox"}))
		}
	}
	require.NoError(t, w.Close())
	return b.String()
}

func (p podman) run(t testing.TB, args ...string) string {
	t.Helper()
	var stderr bytes.Buffer
	cmd := exec.Command(p[0], slices.Concat(p[1:], args)...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	require.NoError(t, err, "podman %s: %s", args, &stderr)
	return strings.TrimSpace(string(out))
}

// flags returns the flags that make an agent use this Podman.
func (p podman) flags(more ...string) []string {
	return append([]string{"--container-runtime", strings.Join(p, " "), "--container-args", runArgs}, more...)
}

// containers lists an agent's containers, running or not.
func (p podman) containers(t testing.TB, a *agent) []string {
	return strings.Fields(p.run(t, "ps", "--all", "--quiet", "--filter", "label=forgeyard.work="+filepath.Join(a.dir, "data", "work")))
}
