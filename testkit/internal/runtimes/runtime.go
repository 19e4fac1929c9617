// This file controls a container runtime from inside a test's namespaces.

package runtimes

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"

	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// BaseImage is a test image with BusyBox in /bin, and neither ENTRYPOINT nor CMD. Every Runtime that Each provides already has it.
const BaseImage = "localhost/base:test"

const (
	dockerLog = "dockerd.log"
	patience  = 2 * time.Minute
)

// Runtime is a running container runtime. The agents and keepers that the test starts use it without flags.
type Runtime struct {
	Kind
	// Env holds the environment variables that select this runtime's image store. It is empty for the first, default store.
	Env []string

	dir        string
	engineArgs []string
	engine     *fleet.Process // dockerd
}

func start(t testing.TB, kind Kind) *Runtime {
	r := &Runtime{Kind: kind, dir: os.Getenv("FORGEYARD_TEST_RUNTIME_DIR")}
	t.Setenv("FORGEYARD_CONTAINER_RUNTIME", kind.Program())
	if kind == Docker {
		r.engineArgs = []string{"--data-root", filepath.Join(r.dir, "docker")}
		r.StartEngine(t)
	}
	r.ImportBase(t, "")
	return r
}

// SecondStore returns a container runtime of the same kind with an empty image store, as on another
// machine. To use it, run commands with the variables in its Env field.
func (r *Runtime) SecondStore(t testing.TB) *Runtime {
	// This folder will contain mounts and other users' files, so it is removed only later, with the folder of the test's namespaces.
	dir, err := os.MkdirTemp("", "store")
	require.NoError(t, err)
	second := &Runtime{Kind: r.Kind, dir: dir}
	if r.Kind == Docker {
		second.Env = []string{"DOCKER_HOST=unix://" + dir + "/docker.sock"}
		// Give the second engine its own bridge, because two engines cannot share a bridge or iptables rules.
		r.Sh(t, "ip link add second type bridge; ip address add 10.213.0.1/24 dev second; ip link set second up")
		second.engineArgs = strings.Fields(fmt.Sprintf(
			"--data-root %s/root --exec-root %[1]s/run --pidfile %[1]s/pid --host unix://%[1]s/docker.sock --bridge second --iptables=false", dir))
		second.StartEngine(t)
		return second
	}
	conf := filepath.Join(dir, "storage.conf")
	// Set rootless_storage_path too, because Podman 4.3 ignores graphroot without root.
	text := fmt.Appendf(nil, "[storage]\ndriver = 'overlay'\ngraphroot = '%s/root'\nrootless_storage_path = '%[1]s/root'\nrunroot = '%[1]s/run'\n", dir)
	require.NoError(t, os.WriteFile(conf, text, 0o644))
	second.Env = []string{"CONTAINERS_STORAGE_CONF=" + conf}
	return second
}

// StartEngine starts Docker's engine, and returns when it answers.
func (r *Runtime) StartEngine(t testing.TB) {
	t.Helper()
	var err error
	r.engine, err = fleet.StartProcess("dockerd", "dockerd", r.engineArgs, nil, "/", filepath.Join(r.dir, dockerLog))
	require.NoError(t, err)
	for began := time.Now(); r.command("docker ps").Run() != nil; <-time.After(50 * time.Millisecond) {
		require.True(t, r.engine.Running() && time.Since(began) < patience, "dockerd does not answer")
	}
}

// StopEngine stops Docker's engine, as systemctl stop does.
func (r *Runtime) StopEngine(t testing.TB) {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	require.NoError(t, r.engine.Stop(ctx))
}

func (r *Runtime) command(script string) *exec.Cmd {
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir, cmd.Env = "/", append(append(os.Environ(), r.Env...), "RUNTIME="+r.Program())
	return cmd
}

// Sh runs a script in which $RUNTIME is podman or docker, and returns its trimmed output.
func (r *Runtime) Sh(t testing.TB, script string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := r.command(script)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	require.NoError(t, err, "%s\n%s%s", script, out, &stderr)
	return strings.TrimSpace(string(out))
}

// ImportBase creates BaseImage. It runs the script in `more` to add files to the image's root folder.
func (r *Runtime) ImportBase(t testing.TB, more string) {
	t.Helper()
	r.Sh(t, fmt.Sprintf(`cd %s; mkdir bin; mkdir -m 1777 tmp; cp "$(command -v busybox)" bin
		for name in $(busybox --list); do [ -e "bin/$name" ] || ln -s busybox "bin/$name"; done
		%s
		tar --owner 0 --group 0 -c * | $RUNTIME import -c 'ENV PATH=/bin' - %s`, t.TempDir(), more, BaseImage))
}

// Registry is the address of the registry that PublishBase starts. Podman knows that it has no TLS.
const Registry = "127.0.0.1:5000"

// PublishBase starts a registry, pushes BaseImage to it, and returns the image's name there. A
// non-empty last argument is first passed to ImportBase, to add files to the image.
func (r *Runtime) PublishBase(t testing.TB, more string) string {
	t.Helper()
	r.serveRegistry(t, Registry, "")
	if more != "" {
		r.ImportBase(t, more)
	}
	r.Sh(t, fmt.Sprintf("$RUNTIME tag %s %s/base; $RUNTIME push %[2]s/base", BaseImage, Registry))
	return Registry + "/base"
}

// PrivateRegistry is the address of the registry that StartPrivateRegistry starts. Podman knows that it has no TLS.
const PrivateRegistry = "127.0.0.1:5001"

// StartPrivateRegistry starts an empty registry that admits only one user.
func (r *Runtime) StartPrivateRegistry(t testing.TB, user, password string) {
	t.Helper()
	hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), "htpasswd")
	require.NoError(t, os.WriteFile(file, fmt.Appendf(nil, "%s:%s\n", user, hash), 0o600))
	r.serveRegistry(t, PrivateRegistry, fmt.Sprintf("auth: {htpasswd: {realm: test, path: %q}}\n", file))
}

// serveRegistry starts a registry with more lines in its configuration, and returns when it answers.
func (r *Runtime) serveRegistry(t testing.TB, address, more string) {
	t.Helper()
	dir := t.TempDir()
	config := fmt.Appendf(nil, "version: 0.1\nstorage: {filesystem: {rootdirectory: %s}}\nhttp: {addr: %q}\n%s", dir, address, more)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "config.yml"), config, 0o600))
	registry, err := fleet.StartProcess("registry", "docker-registry", []string{"serve", "config.yml"}, nil, dir, filepath.Join(dir, "log"))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, registry.Kill()) })
	r.Sh(t, "curl -sf --noproxy '*' --retry 60 --retry-delay 1 --retry-connrefused http://"+address+"/")
}

// Build builds an image from BaseImage and more lines of a Dockerfile, and returns the path of its archive.
func (r *Runtime) Build(t testing.TB, name, lines string) (archive string) {
	t.Helper()
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte("FROM "+BaseImage+"\n"+lines+"\n"), 0o644))
	r.Sh(t, fmt.Sprintf("cd %s; $RUNTIME build --quiet --network none -t %s .; $RUNTIME save -o image %[2]s", dir, name))
	return filepath.Join(dir, "image")
}

// Containers lists the names of all containers, running or not.
func (r *Runtime) Containers(t testing.TB) []string {
	t.Helper()
	return strings.Fields(r.Sh(t, "$RUNTIME ps --all --format '{{.Names}}'"))
}
