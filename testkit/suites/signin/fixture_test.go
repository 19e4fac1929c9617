//go:build e2e

// This file sets up a fleet that signs people in at Gitea, with its command line and a browser.

package signin

import (
	"bufio"
	"context"
	"html"
	"io"
	"net/http"
	"net/http/cookiejar"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/giteatest"
	"github.com/forgeyard/forgeyard/testkit/internal/product"
)

const (
	patience = time.Minute
	poll     = 50 * time.Millisecond
)

type site struct {
	*fleet.Fleet
	gitea *giteatest.Server
	exe   string
}

func start(t *testing.T, groups string) *site {
	s := &site{gitea: giteatest.Start(t), exe: product.Binary(t)}
	dir, err := os.MkdirTemp("", "fys") // Use a short name, because the paths of Unix sockets below it have a length limit.
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	app := s.gitea.AddApplication()
	s.Fleet, err = fleet.Start(ctx, fleet.Options{Dir: dir, Binary: s.exe, Agents: 1, Git: true, OIDC: app.Setting(groups)})
	require.NoError(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		require.NoError(t, s.Stop(ctx))
		require.NoError(t, os.RemoveAll(dir))
	})
	app.Allow(s.Nodes()[0].Endpoint(), s.Nodes()[1].Endpoint(), s.Nodes()[2].Endpoint())
	return s
}

// terminal runs commands with a home directory and an environment of its own.
type terminal struct {
	t   *testing.T
	exe string
	env []string
}

func (s *site) terminal(t *testing.T, endpoint string, env ...string) terminal {
	return terminal{t, s.exe, append([]string{"HOME=" + t.TempDir(), "FORGEYARD_ENDPOINTS=" + endpoint}, env...)}
}

func (s *site) admin(t *testing.T) terminal { return s.terminal(t, s.Nodes()[0].Socket()) }

func (c terminal) command(args ...string) *exec.Cmd {
	cmd := exec.CommandContext(c.t.Context(), c.exe, append([]string{"--timeout", "30s"}, args...)...)
	cmd.Env = c.env
	return cmd
}

// ok returns the standard output of a command that must succeed.
func (c terminal) ok(args ...string) string {
	c.t.Helper()
	var stderr strings.Builder
	cmd := c.command(args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	require.NoError(c.t, err, "%v: %s%s", args, out, &stderr)
	c.t.Logf("$ forgeyard %s\n%s%.600s", strings.Join(args, " "), &stderr, out)
	return strings.TrimSpace(string(out))
}

// refused runs a command that must fail and say why.
func (c terminal) refused(why string, args ...string) {
	c.t.Helper()
	out, err := c.command(args...).CombinedOutput()
	require.Error(c.t, err, "%v: %s", args, out)
	require.Contains(c.t, string(out), why, args)
	c.t.Logf("$ forgeyard %s\n%s", strings.Join(args, " "), out)
}

// login runs `forgeyard login`. It passes the printed link to the callback, and types in the code that the callback returns.
func (c terminal) login(browse func(link string) string, args ...string) (output string, err error) {
	cmd := c.command(append([]string{"login"}, args...)...)
	in, err := cmd.StdinPipe()
	require.NoError(c.t, err)
	out, err := cmd.StdoutPipe()
	require.NoError(c.t, err)
	cmd.Stderr = cmd.Stdout
	require.NoError(c.t, cmd.Start())
	for lines := bufio.NewScanner(out); lines.Scan(); output += lines.Text() + "\n" {
		if strings.HasPrefix(lines.Text(), "http") {
			_, _ = io.WriteString(in, browse(lines.Text())+"\r\n") // The error is ignored, because the command may have exited.
		}
	}
	c.t.Logf("$ forgeyard login\n%s", output)
	return output, cmd.Wait()
}

type browser struct {
	t *testing.T
	*http.Client
}

func newBrowser(t *testing.T) browser {
	jar, err := cookiejar.New(nil)
	require.NoError(t, err)
	return browser{t, &http.Client{Jar: jar, Timeout: patience}}
}

func (b browser) open(url string) (status int, page string) {
	answer, err := b.Get(url)
	require.NoError(b.t, err)
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	require.NoError(b.t, err)
	return answer.StatusCode, string(body)
}

// find returns the text that the pattern's only group matches in a page.
func find(t *testing.T, pattern, page string) string {
	t.Helper()
	found := regexp.MustCompile(pattern).FindStringSubmatch(page)
	require.NotNil(t, found, "%s is not in: %s", pattern, page)
	return html.UnescapeString(found[1])
}

// answers waits until every running daemon responds to a GET of path with the given HTTP status.
func (s *site) answers(t *testing.T, status int, path, header, value string) {
	t.Helper()
	for _, n := range s.Nodes() {
		r, err := http.NewRequest(http.MethodGet, n.Endpoint()+path, nil)
		require.NoError(t, err)
		r.Header.Set(header, value)
		require.Eventually(t, func() bool {
			answer, err := http.DefaultClient.Do(r)
			return n.PID() == 0 || err == nil && answer.Body.Close() == nil && answer.StatusCode == status
		}, patience, poll, "%s does not answer %s with %d", n.Name, path, status)
	}
}
