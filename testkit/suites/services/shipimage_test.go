//go:build e2e

// forgeyard ship with real images, what that costs beside doing it by hand, and the workflow of its guide.

package services

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
	"github.com/forgeyard/forgeyard/testkit/programs"
)

func TestActionlintAcceptsTheWorkflow(t *testing.T) {
	page, err := os.ReadFile("../../../docs/ci.md")
	require.NoError(t, err)
	workflow := regexp.MustCompile("(?s)## GitHub Actions\n.*?```yaml\n(.*?)```").FindSubmatch(page)
	require.NotNil(t, workflow)
	lint := func(text string) (string, error) {
		cmd := exec.Command(programs.Find(t, "actionlint"), "-")
		cmd.Stdin = strings.NewReader(text)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	out, err := lint(string(workflow[1]))
	require.NoError(t, err, out)
	_, err = lint(strings.Replace(string(workflow[1]), "secrets.", "secret.", 1))
	require.Error(t, err)
}

// shipShop builds images in one store, and has a host with another.
type shipShop struct {
	*team
	builder, host *runtimes.Runtime
	base, service string
}

// newShipShop starts a fleet. more is a script that adds files to the base image.
func newShipShop(t testing.TB, rt *runtimes.Runtime, opts fleet.Options, more string) *shipShop {
	s := &shipShop{builder: rt, host: rt.SecondStore(t), base: rt.PublishBase(t, more)}
	opts.KeeperEnv = s.host.Env
	s.team = newSoloTeam(t, rt, opts, "")
	s.service = s.write("service.yaml", "health: {http: /, steady: 0s}\ndrain: 1s")
	s.sh("mkdir context")
	s.write("context/Dockerfile", "FROM "+s.base+"\nCOPY index.html /www/\nCMD httpd -f -p $PORT -h /www\n")
	return s
}

func (s *shipShop) build(name, page string) {
	s.write("context/index.html", page)
	s.builder.Sh(s.t, fmt.Sprintf("$RUNTIME build --quiet -t %s %s/context", name, s.dir))
}

// ship returns the command's output and its duration, and requires that the page is served at once.
func (s *shipShop) ship(page string, flags ...string) (string, time.Duration) {
	s.t.Helper()
	began := time.Now()
	out := s.run(append([]string{"ship", production, "--service", s.service}, flags...)...)
	took := time.Since(began)
	s.t.Logf("ship %s took %s", flags[1], took)
	s.requireServed(page)
	return out, took
}

// saveLayout writes an image of the builder as an OCI layout.
func (s *shipShop) saveLayout(name string) string {
	layout := filepath.Join(s.dir, "layout")
	s.builder.Sh(s.t, fmt.Sprintf("rm -rf %s; podman save --quiet --format oci-dir -o %[1]s %s", layout, name))
	return layout
}

func TestShipTakesAnImageFromEverywhere(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		s := newShipShop(t, rt, fleet.Options{}, "")
		s.build("shop", "local")
		out, _ := s.ship("local", "--image", "shop")
		require.Regexp(t, `uploaded [\d.]+ MiB`, out)
		archive := filepath.Join(s.dir, "shop.tar")
		rt.Sh(t, "$RUNTIME save -o "+archive+" shop")
		out, _ = s.ship("local", "--image", archive)
		require.Contains(t, out, "exists already")

		s.build("shop", "one layer")
		out, _ = s.ship("one layer", "--image", "shop:latest", "--from", rt.Program())
		require.Regexp(t, `uploaded [\d.]+ KiB`, out)
		if rt.Kind == runtimes.Podman {
			s.build("shop", "layout")
			s.ship("layout", "--image", s.saveLayout("shop"))
		}
		const pushed = runtimes.Registry + "/shop:1"
		s.build(pushed, "registry")
		rt.Sh(t, "$RUNTIME push "+pushed)
		out, _ = s.ship("registry", "--image", pushed)
		require.Regexp(t, `uploaded \d+ B`, out)

		code, out := s.try("ship", production, "--service", s.service, "--image", "never-built:1")
		require.Equal(t, 2, code)
		require.Contains(t, out, "neither a file nor a local image")
	}, runtimes.Podman, runtimes.Docker)
}

func BenchmarkShip(b *testing.B) {
	runtimes.EachBenchmark(b, func(b *testing.B, rt *runtimes.Runtime) {
		const rounds = 5
		// Files of 50 kB, which compress to a third as those of a Linux distribution do.
		const base = "mkdir lib; { head -c 69MB /dev/urandom; head -c 162MB /dev/zero; } | split -a 5 -b 50kB - lib/"
		s := newShipShop(b, rt, fleet.Options{Fsync: true, Unrelayed: true}, base)
		figures := map[string][]time.Duration{}
		for i := range rounds + 1 { // the first round moves the base, and counts in no figure
			for _, figure := range []string{"layout-ms", "local-ms"} {
				page, image := fmt.Sprint(figure, i), "shop"
				if s.build(image, page); figure == "layout-ms" {
					image = s.saveLayout(image)
				}
				_, took := s.ship(page, "--image", image, "--timeout", "10m")
				figures[figure] = append(figures[figure], took)
				s.awaitContainers(s.host, 1)
			}
			figures["by-hand-ms"] = append(figures["by-hand-ms"], s.byHand(fmt.Sprint("by hand ", i)))
		}
		median := func(name string) float64 { return float64(slices.Sorted(slices.Values(figures[name][1:]))[rounds/2]) }
		reportMedians(b, figures)
		b.ReportMetric(median("layout-ms")/median("by-hand-ms"), "x-by-hand")
	}, runtimes.Podman)
}

// byHand pushes to a registry, pulls and runs, and returns the time to the first answer.
func (s *shipShop) byHand(page string) time.Duration {
	const image, address = runtimes.Registry + "/shop", "127.0.0.1:8099"
	s.build(image, page)
	began := time.Now()
	s.builder.Sh(s.t, "$RUNTIME push "+image)
	out := s.host.Sh(s.t, fmt.Sprintf("$RUNTIME pull %s && $RUNTIME run --detach --env PORT=80 --publish %s:80 %[1]s", image, address))
	s.await("it answers", func() bool { got, _ := get(http.DefaultClient, "http://"+address); return got == page })
	took := time.Since(began)
	s.host.Sh(s.t, "id="+out[strings.LastIndexByte(out, '\n')+1:]+"; $RUNTIME kill $id; $RUNTIME rm --force $id")
	return took
}
