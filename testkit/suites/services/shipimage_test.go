//go:build e2e

// This file tests forgeyard ship with real images, and the jobs of its guide.

package services

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/released"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
	"github.com/forgeyard/forgeyard/testkit/programs"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// jobOfRecipe returns the file that forgeyard recipe writes for a CI system.
func jobOfRecipe(t testing.TB, system, file string, flags ...string) []byte {
	var out strings.Builder
	dir := t.TempDir()
	args := append([]string{"recipe", system, production, "--server", "server.example.org", "--dir", dir}, flags...)
	require.Zero(t, cli.Run(t.Context(), cli.IO{Out: &out, Err: &out}, cli.Deps{}, args), out.String())
	text, err := os.ReadFile(filepath.Join(dir, file))
	require.NoError(t, err)
	return text
}

func TestActionlintAcceptsTheWorkflows(t *testing.T) {
	workflow := string(jobOfRecipe(t, "github", ".github/workflows/ship.yml"))
	lint := func(text string) (string, error) {
		cmd := exec.Command(programs.Find(t, "actionlint"), "-")
		cmd.Stdin = strings.NewReader(text)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	out, err := lint(workflow)
	require.NoError(t, err, out)
	out, err = lint(string(jobOfRecipe(t, "github", ".github/workflows/preview.yml", "--previews")))
	require.NoError(t, err, out)
	_, err = lint(strings.Replace(workflow, "secrets.", "secret.", 1))
	require.Error(t, err)

	own, err := filepath.Glob("../../../.github/workflows/*.yml")
	require.NoError(t, err)
	require.NotEmpty(t, own)
	report, err := exec.Command(programs.Find(t, "actionlint"), own...).CombinedOutput()
	require.NoError(t, err, "%s", report)
}

// shipShop is a test fleet with two separate container image stores: one for building images, and one for the host that runs them.
type shipShop struct {
	*team
	builder, host *runtimes.Runtime
	base, service string
	prelude       string // shell code that runs before each `forgeyard ship`
}

// newShipShop starts a fleet. The parameter more is a script that adds files to the base image.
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

// ship runs `forgeyard ship`, and returns its output and its duration. It requires that the page is served at once.
func (s *shipShop) ship(page string, flags ...string) (string, time.Duration) {
	s.t.Helper()
	began := time.Now()
	out := s.sh(s.prelude + "forgeyard ship " + production + " --commit none --timeout 10m " + strings.Join(flags, " "))
	took := time.Since(began)
	s.t.Logf("ship %s took %s", flags[1], took)
	s.requireServed(page)
	return out, took
}

// saveLayout exports the named image from the build machine's Podman as an OCI layout, and returns its path.
func (s *shipShop) saveLayout(name string) string {
	layout := filepath.Join(s.dir, "layout")
	s.builder.Sh(s.t, fmt.Sprintf("rm -rf %s; podman save --quiet --format oci-dir -o %[1]s %s", layout, name))
	return layout
}

// breakPush makes `docker push` or `podman push` exit at once with the given code. Clearing s.prelude undoes that.
func (s *shipShop) breakPush(code int) {
	program, err := exec.LookPath(s.builder.Program())
	require.NoError(s.t, err)
	s.write("wrapper", fmt.Sprintf("#!/bin/sh\ncase \" $* \" in *' push '*) exit %d ;; esac\nexec %s \"$@\"\n", code, program))
	s.sh("install -D wrapper broken/" + s.builder.Program())
	s.prelude = "PATH=$PWD/broken:$PATH; "
}

func TestShipAcceptsAnImageFromEverySupportedSource(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		s := newShipShop(t, rt, fleet.Options{}, "")
		s.build("shop", "local")
		out, _ := s.ship("local", "--image", "shop")
		require.Regexp(t, `uploaded [\d.]+ MiB`, out)
		require.NotContains(t, out, " save")
		require.NotContains(t, rt.Sh(t, "$RUNTIME images"), "forgeyard/ship")
		archive := filepath.Join(s.dir, "shop.tar")
		rt.Sh(t, "$RUNTIME save -o "+archive+" shop")
		out, _ = s.ship("local", "--image", archive)
		require.Contains(t, out, "exists already")

		s.build("shop", "one layer")
		out, _ = s.ship("one layer", "--image", "shop:latest", "--from", rt.Program())
		require.Regexp(t, `uploaded [\d.]+ KiB`, out)
		if rt.Kind == runtimes.Podman {
			out, _ = s.ship("one layer", "--image", s.saveLayout("shop"))
			require.Contains(t, out, "exists already")
			s.build("shop", "layout")
			s.ship("layout", "--image", s.saveLayout("shop"))
		}
		s.build("shop", "saved")
		s.breakPush(0)
		out, _ = s.ship("saved", "--image", "shop")
		require.Regexp(t, `(?s) save, because.*uploaded \d\.\d KiB`, out)
		s.prelude = ""
		out, _ = s.ship("saved", "--image", "shop")
		require.Contains(t, out, "exists already")

		t.Log("the store has lost the base")
		require.NotEmpty(t, s.sh("find cas -type f -size +500k -print -delete"))
		s.build("shop", "lost")
		out, _ = s.ship("lost", "--image", "shop")
		require.Contains(t, out, "uploading all files after")

		s.checkJobsOfTheGuide()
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

func TestShipUploadsOnlyMetadataIfAllLayersExist(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		s := newShipShop(t, rt, fleet.Options{}, "")
		s.build("shop", "page")
		s.ship("page", "--image", "shop")
		s.sh("echo ENV CHANGED=1 >>context/Dockerfile")
		s.build("shop", "page")
		out, _ := s.ship("page", "--image", "shop")
		require.NotContains(t, out, " save")
		require.Regexp(t, `uploaded \d\.\d KiB`, out)
	}, runtimes.RootlessPodman)
}

// startNginx starts nginx as a TLS-terminating proxy on port 443. The CA that issued its certificate is stored in the folder "front".
func (s *shipShop) startNginx() {
	dir := filepath.Join(s.dir, "front")
	require.NoError(s.t, os.Mkdir(dir, 0o700))
	issued, err := pki.IssueAPI(dir, []string{"127.0.0.1"}, pki.Validity{})
	require.NoError(s.t, err)
	s.write("front/pair.pem", string(issued.CertPEM)+string(issued.KeyPEM))
	s.write("front/nginx.conf", `daemon off; master_process off; pid nginx.pid; events {}
		http { access_log off; client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
		server { listen 127.0.0.1:443 ssl; ssl_certificate pair.pem; ssl_certificate_key pair.pem; client_max_body_size 0; proxy_request_buffering off;
		location / { if ($http_authorization = "") { return 401; } proxy_pass `+s.Nodes()[0].Endpoint()+`; } } }`)
	nginx, err := fleet.StartProcess("nginx", "nginx", []string{"-e", "stderr", "-p", dir, "-c", "nginx.conf"}, nil, dir, filepath.Join(dir, "log"))
	require.NoError(s.t, err)
	s.t.Cleanup(func() { require.NoError(s.t, nginx.Kill()) })
	s.await("nginx answers", func() bool {
		return s.shell("curl --noproxy '*' --cacert front/api-ca.crt https://127.0.0.1").Run() == nil
	})
}

// checkJobsOfTheGuide runs the guide's GitHub Actions and GitLab CI jobs, from the step after the
// image build. Their API requests go through nginx, and the first configured endpoint is down.
func (s *shipShop) checkJobsOfTheGuide() {
	var github struct {
		Jobs map[string]struct{ Steps []struct{ Run string } }
	}
	var gitlab map[string]struct{ Script []string }
	require.NoError(s.t, yaml.Unmarshal(jobOfRecipe(s.t, "github", ".github/workflows/ship.yml"), &github))
	require.NoError(s.t, yaml.Unmarshal(jobOfRecipe(s.t, "gitlab", ".gitlab-ci.yml"), &gitlab))
	s.startNginx()
	s.sh("forgeyard token create ci --ship " + production + " --out ci.token --endpoint unix://" + s.Nodes()[0].Socket())
	token, authority := strings.TrimSpace(s.sh("cat ci.token")), s.sh("base64 -w0 front/api-ca.crt")
	require.Regexp(s.t, `^[\w+/=]+$`, token+authority, "GitLab can mask both")
	for _, job := range []struct{ variable, commit, script string }{
		{"GITHUB_SHA", commitA, github.Jobs["ship"].Steps[2].Run}, {"CI_COMMIT_SHA", commitB, gitlab["ship"].Script[1]},
	} {
		s.build("shop:ci", job.commit)
		cmd := exec.CommandContext(s.t.Context(), "sh", "-ec", "cp "+s.service+" .\n"+job.script)
		cmd.Dir, cmd.Env = s.t.TempDir(), []string{
			"PATH=" + os.Getenv("PATH"), "HOME=" + os.Getenv("HOME"), job.variable + "=" + job.commit,
			"FORGEYARD_ENDPOINTS=https://127.0.0.1:1,https://127.0.0.1", "FORGEYARD_TOKEN=" + token, "FORGEYARD_CA_BASE64=" + authority,
		}
		out, err := cmd.CombinedOutput()
		require.NoError(s.t, err, "%s", out)
		s.requireServed(job.commit)
		require.Contains(s.t, s.run("env", "history", production), job.commit[:7]+")")
	}
}

func TestShipWorksWithTheCLIOfThePreviousForgeyardVersion(t *testing.T) {
	// Inside the test's namespaces, this call only reads the cache. The previous Forgeyard version was compiled before entering them.
	previous := released.Binary(t)
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		s := newShipShop(t, rt, fleet.Options{}, "")
		s.build("shop", "old")
		s.sh("'" + previous + "' ship " + production + " --image shop")
		s.requireServed("old")
		s.build("shop", "new")
		s.ship("new", "--image", "shop")
	}, runtimes.Podman)
}
