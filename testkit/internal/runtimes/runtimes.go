// Package runtimes runs a test once with each container runtime: Podman as root, rootless Podman, and Docker Engine.
//
// Each run is a new process of the test binary, in network, mount and process namespaces of its own. There the runtime
// has its usual paths, so agents, keepers and jobs find it without settings, and nothing is left on the machine.
// The network has only loopback, so the test must start its own servers, as fleet.Start does.
package runtimes

import (
	_ "embed"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/product"
	"github.com/forgeyard/forgeyard/testkit/internal/tier"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// Kind identifies a container runtime. It is also the name of that runtime's subtest.
type Kind string

// These are the supported container runtimes.
const (
	Podman         Kind = "podman"
	RootlessPodman Kind = "rootless"
	Docker         Kind = "docker"
)

// Program returns podman or docker.
func (k Kind) Program() string {
	if k == Docker {
		return "docker"
	}
	return "podman"
}

func (k Kind) needs() []string {
	common := []string{"unshare", "setpriv", "ip", "iptables", "runc", "busybox", k.Program()}
	return append(common, map[Kind][]string{RootlessPodman: {"newuidmap", "slirp4netns"}, Docker: {"dockerd"}}[k]...)
}

// kindVariable is the environment variable that is set when a test is rerun in a child process. It names
// the container runtime, and tells the child that it is already inside the test's Linux namespaces.
const kindVariable = "FORGEYARD_TEST_RUNTIME"

//go:embed enter.sh
var enterScript string

// Each marks t as parallel, and runs test as a parallel subtest for each given container runtime, or for all
// three if none is given. Under `make core`, only the first runtime is used. Each subtest runs in a new process,
// so it may call t.Setenv. That process reruns the calling test, which must therefore do nothing but call Each.
func Each(t *testing.T, test func(*testing.T, *Runtime), kinds ...Kind) {
	if tier.Current() == tier.Core {
		kinds = orAll(kinds)[:1]
	}
	EachInEveryTier(t, test, kinds...)
}

// EachInEveryTier is like Each, but tests all the given runtimes even in the core test tier (make core).
func EachInEveryTier(t *testing.T, test func(*testing.T, *Runtime), kinds ...Kind) {
	if os.Getenv(kindVariable) == "" {
		t.Parallel()
	}
	for _, kind := range orAll(kinds) {
		t.Run(string(kind), func(t *testing.T) {
			if os.Getenv(kindVariable) != "" {
				test(t, start(t, kind))
				return
			}
			t.Parallel()
			out := runInside(t, kind, "-test.v", "-test.run", only(t, "test.run"))
			require.Contains(t, out, "--- PASS: "+t.Name()+" ")
			t.Log("\n" + out)
		})
	}
}

// EachBenchmark is like Each, but for benchmarks. It runs one iteration per container runtime in a
// child process, and reports the child's metrics as its own.
func EachBenchmark(b *testing.B, benchmark func(*testing.B, *Runtime), kinds ...Kind) {
	for _, kind := range orAll(kinds) {
		b.Run(string(kind), func(b *testing.B) {
			if os.Getenv(kindVariable) != "" {
				benchmark(b, start(b, kind))
				return
			}
			out := runInside(b, kind, "-test.v", "-test.run", "^$", "-test.benchtime", "1x", "-test.bench", only(b, "test.bench"))
			result := regexp.MustCompile(`(?m)^` + regexp.QuoteMeta(b.Name()) + `\S*\s+1\s+(.*)$`).FindStringSubmatch(out)
			require.NotNil(b, result, out)
			for fields := strings.Fields(result[1]); len(fields) >= 2; fields = fields[2:] {
				var value float64
				_, err := fmt.Sscan(fields[0], &value)
				require.NoError(b, err)
				b.ReportMetric(value, fields[1])
			}
			if testing.Verbose() {
				b.Log("\n" + out)
			}
		})
	}
}

func orAll(kinds []Kind) []Kind {
	if len(kinds) == 0 {
		return []Kind{Podman, RootlessPodman, Docker}
	}
	return kinds
}

// only returns a test name pattern that selects just t. It keeps any subtest filter that the user has given in the named flag.
func only(t testing.TB, flagName string) string {
	levels := strings.Split(t.Name(), "/")
	for i, name := range levels {
		levels[i] = "^" + regexp.QuoteMeta(name) + "$"
	}
	if asked := strings.Split(flag.Lookup(flagName).Value.String(), "/"); len(asked) > len(levels) {
		levels = append(levels, asked[len(levels):]...)
	}
	return strings.Join(levels, "/")
}

// runInside runs the test binary in new namespaces, and returns its output.
func runInside(t testing.TB, kind Kind, args ...string) string {
	if os.Geteuid() != 0 {
		sample.Unavailable(t, "only root can make the namespaces for "+string(kind))
	}
	for _, program := range kind.needs() {
		if _, err := exec.LookPath(program); err != nil {
			sample.Unavailable(t, program+" is missing; make programs installs it")
		}
	}
	dir, err := os.MkdirTemp("", "fy") // Use a short name, because the paths of Unix sockets below it have a length limit.
	require.NoError(t, err)
	defer func() { require.NoError(t, os.RemoveAll(dir)) }()
	self, err := os.Executable()
	require.NoError(t, err)
	unshare := []string{"--net", "--mount", "--pid", "--mount-proc", "--kill-child", "sh", "-ec", enterScript, "enter", dir, product.Binary(t), self}
	cmd := exec.CommandContext(t.Context(), "unshare", append(unshare, args...)...)
	cmd.Env = append(os.Environ(), kindVariable+"="+string(kind))
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	runtime.LockOSThread() // Lock the thread, because Pdeathsig kills the child as soon as the thread that forked it exits.
	defer runtime.UnlockOSThread()
	out, err := cmd.CombinedOutput()
	if err != nil {
		engineLog, _ := os.ReadFile(filepath.Join(dir, dockerLog)) // The error is ignored, because only Docker has an engine log.
		t.Fatalf("%v\n%s\n%s", err, out, engineLog[max(0, len(engineLog)-2000):])
	}
	return string(out)
}
