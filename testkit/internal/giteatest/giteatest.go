// Package giteatest runs a real Gitea on loopback, offline.
package giteatest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/programs"
)

// Server is a running Gitea. Its administrator is Owner.
type Server struct {
	t         testing.TB
	URL       string
	PID       int
	TokenFile string // holds the token of Owner
	tokens    map[string]string
}

// Owner is the first user.
const Owner = "acme"

// Password is the password of every test user.
const Password = "not-a-secret-1"

const settings = `
RUN_USER = %[3]s
RUN_MODE = prod
WORK_PATH = %[1]s
I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true
[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = %[2]d
ROOT_URL = http://127.0.0.1:%[2]d/
DISABLE_SSH = true
OFFLINE_MODE = true
[database]
DB_TYPE = sqlite3
PATH = %[1]s/gitea.db
SQLITE_JOURNAL_MODE = WAL
SQLITE_TIMEOUT = 20000
[security]
INSTALL_LOCK = true
PASSWORD_HASH_ALGO = pbkdf2$1000$50
[api]
MAX_RESPONSE_ITEMS = 2
[webhook]
ALLOWED_HOST_LIST = loopback
[queue]
TYPE = channel
[picture]
DISABLE_GRAVATAR = true
[cron]
ENABLED = false
[cron.update_checker]
ENABLED = false
[actions]
ENABLED = false
[indexer]
ISSUE_INDEXER_TYPE = db
[log]
LEVEL = Warn
`

// Start starts a Gitea that returns lists in pages of two entries, to exercise paging. It stops when the test ends.
func Start(t testing.TB) *Server {
	t.Helper()
	program, dir := programs.Find(t, "gitea"), t.TempDir()
	free, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	port := free.Addr().(*net.TCPAddr).Port
	me, err := user.Current()
	require.NoError(t, err)
	ini := filepath.Join(dir, "app.ini")
	require.NoError(t, os.WriteFile(ini, fmt.Appendf(nil, settings, dir, port, me.Username), 0o600))
	command := func(args ...string) *exec.Cmd {
		cmd := exec.Command(program, append([]string{"--config", ini, "--work-path", dir}, args...)...)
		cmd.Env = append(os.Environ(), "HOME="+dir, "USER="+me.Username)
		return cmd
	}
	for _, args := range [][]string{{"migrate"}, {"admin", "user", "create", "--admin", "--username", Owner, "--password", Password, "--email", Owner + "@example.org"}} {
		out, err := command(args...).CombinedOutput()
		require.NoError(t, err, "%s", out)
	}
	log, err := os.Create(filepath.Join(dir, "gitea.log"))
	require.NoError(t, err)
	web := command("web")
	web.Stdout, web.Stderr, web.SysProcAttr = log, log, &syscall.SysProcAttr{Setpgid: true}
	require.NoError(t, free.Close())
	require.NoError(t, web.Start())
	t.Cleanup(func() {
		_ = syscall.Kill(-web.Process.Pid, syscall.SIGKILL) // Kill the whole process group, which includes the git processes that Gitea has started.
		_ = web.Wait()
		require.NoError(t, log.Close())
		if text, _ := os.ReadFile(log.Name()); t.Failed() {
			t.Logf("Gitea's log ends with:\n%s", text[max(0, len(text)-2000):])
		}
	})
	s := &Server{t: t, PID: web.Process.Pid, URL: fmt.Sprintf("http://127.0.0.1:%d", port), TokenFile: filepath.Join(dir, "token"), tokens: map[string]string{}}
	require.Eventually(t, func() bool {
		status, _ := s.Try(Owner, http.MethodGet, "/version", nil)
		return status == http.StatusOK
	}, 3*time.Minute, 50*time.Millisecond)
	require.NoError(t, os.WriteFile(s.TokenFile, []byte(s.newToken(Owner)+"\n"), 0o600))
	return s
}

// Object is a request's body.
type Object map[string]any

func (s *Server) newToken(name string) string {
	var token struct{ SHA1 string }
	s.Call(name, http.MethodPost, "/users/"+name+"/tokens", Object{"name": "test", "scopes": []string{"all"}}, &token)
	s.tokens[name] = token.SHA1
	return token.SHA1
}

// AddUser makes a user without any right.
func (s *Server) AddUser(name string) {
	s.Call(Owner, http.MethodPost, "/admin/users", Object{"username": name, "password": Password, "email": name + "@example.org", "must_change_password": false}, nil)
	s.newToken(name)
}

// PushURL is where a user pushes to a repository.
func (s *Server) PushURL(as, repo string) string {
	return strings.Replace(s.URL, "://", "://"+as+":"+s.tokens[as]+"@", 1) + "/" + repo + ".git"
}

// Try calls the API as a user. The status is 0 if there is no answer.
func (s *Server) Try(as, method, path string, in Object) (status int, body []byte) {
	text, _ := json.Marshal(in) // The error is ignored, because plain values can always be encoded.
	r, err := http.NewRequest(method, s.URL+"/api/v1"+path, bytes.NewReader(text))
	require.NoError(s.t, err)
	r.Header.Set("Content-Type", "application/json")
	if r.SetBasicAuth(as, Password); s.tokens[as] != "" {
		r.Header.Set("Authorization", "token "+s.tokens[as])
	}
	answer, err := http.DefaultClient.Do(r)
	if err != nil {
		return 0, []byte(err.Error())
	}
	defer answer.Body.Close()
	body, _ = io.ReadAll(answer.Body) // The error is ignored, because a truncated body fails to decode later.
	return answer.StatusCode, body
}

// Call calls the API as a user, and fails the test unless the request succeeds. It decodes the response into out, unless that is nil.
func (s *Server) Call(as, method, path string, in Object, out any) {
	s.t.Helper()
	status, body := s.Try(as, method, path, in)
	require.True(s.t, status >= 200 && status < 300, "%s %s: %d %s", method, path, status, body)
	if out != nil {
		require.NoError(s.t, json.Unmarshal(body, out))
	}
}

// Forge returns the entry of source.forges that names this server "work".
func (s *Server) Forge(poll string) string {
	return fmt.Sprintf(`Gitea(name: "work", url: %q, token: File(%q), secret: File(%[2]q), poll: %q)`,
		s.URL, s.TokenFile, poll)
}

// Status returns the state of a commit's newest status with the given context name, or "" if there is none.
func (s *Server) Status(repo, commit, context string) (state string) {
	for page, newest := 1, int64(0); ; page++ {
		var list []struct {
			ID              int64
			Context, Status string
		}
		s.Call(Owner, http.MethodGet, fmt.Sprintf("/repos/%s/statuses/%s?page=%d", repo, commit, page), nil, &list)
		if len(list) == 0 {
			return state
		}
		for _, x := range list {
			if x.Context == context && x.ID > newest {
				state, newest = x.Status, x.ID
			}
		}
	}
}
