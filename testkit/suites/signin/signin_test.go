//go:build e2e

// This file tests that people sign in at Gitea, in a browser and on the command line, and their sessions end.

package signin

import (
	"net/http"
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"
)

const page = "/console/audit?action=session"

func TestUsersSignInFromBrowserAndCommandLine(t *testing.T) {
	s := start(t, `{"staff:developers": ["cluster.read", "run.read", "env.deploy:shop/staging"], "staff:operators": ["*"]}`)
	for _, user := range []string{"alice", "bob", "carol"} {
		s.gitea.AddUser(user)
	}
	s.gitea.AddToGroup("alice", "staff:developers")
	s.gitea.AddToGroup("carol", "staff:operators")
	t.Run("browser", s.signInWithBrowser)
	t.Run("command line", s.signInWithTerminal)
	t.Run("service tokens", s.useServiceTokens) // This subtest must be last, because it stops PostgreSQL and a daemon.
}

// cookie is the Cookie header that a browser sends to the console.
func (s *site) cookie(b browser) string {
	at, err := url.Parse(s.Nodes()[0].Endpoint() + "/console/")
	require.NoError(b.t, err)
	for _, c := range b.Jar.Cookies(at) {
		if c.Name == "forgeyard_session" {
			return c.String()
		}
	}
	return ""
}

func (s *site) signInWithBrowser(t *testing.T) {
	first, second := s.Nodes()[1].Endpoint(), s.Nodes()[2].Endpoint()
	signIn := func(b browser, user string) (*http.Response, string) {
		status, body := b.open(first + page)
		require.Equal(t, http.StatusUnauthorized, status)
		return s.gitea.SignIn(b.Client, user, first+find(t, `id="signin" href="([^"]+)"`, body))
	}
	alice := newBrowser(t)
	alice.CheckRedirect = func(r *http.Request, _ []*http.Request) error { // Send the redirect to another daemon, as a load balancer might.
		if r.URL.Path == "/console/signin/callback" {
			r.URL.Host = second[len("http://"):]
		}
		return nil
	}
	answer, body := signIn(alice, "alice")
	require.Equal(t, http.StatusOK, answer.StatusCode, body)
	require.Equal(t, second+page, answer.Request.URL.String(), "she lands on the page that she asked for")
	require.Contains(t, body, "user:alice")
	cookie := s.cookie(alice)
	s.answers(t, http.StatusOK, page, "Cookie", cookie)
	s.answers(t, http.StatusUnauthorized, "/v1/runs", "Cookie", cookie)

	out, err := alice.PostForm(second+"/console/act/signout", url.Values{"csrf": {find(t, `name="csrf" value="(\w+)"`, body)}})
	require.NoError(t, err)
	require.NoError(t, out.Body.Close())
	s.answers(t, http.StatusUnauthorized, page, "Cookie", cookie)

	signIn(alice, "alice")
	cookie = s.cookie(alice)
	s.answers(t, http.StatusOK, page, "Cookie", cookie)
	s.admin(t).ok("session", "revoke", "alice")
	s.answers(t, http.StatusUnauthorized, page, "Cookie", cookie)
	answer, _ = signIn(alice, "alice")
	require.Equal(t, http.StatusOK, answer.StatusCode, "a revocation does not bar a new sign-in")

	bob := newBrowser(t)
	answer, body = signIn(bob, "bob")
	require.Equal(t, http.StatusForbidden, answer.StatusCode)
	require.Contains(t, body, "FY-AUTH-034")
	require.Empty(t, s.cookie(bob))
	require.Regexp(t, `user:bob +session.signin .*refused`, s.admin(t).ok("audit", "list", "--action", "session"))
}

func (s *site) signInWithTerminal(t *testing.T) {
	endpoint := s.Nodes()[1].Endpoint()
	browseAs := func(user string) func(string) string {
		return func(link string) string {
			_, body := s.gitea.SignIn(newBrowser(t).Client, user, link)
			return body
		}
	}
	alice := s.terminal(t, endpoint)
	alice.refused("forgeyard login", "run", "list")
	out, err := alice.login(browseAs("bob"))
	require.Error(t, err)
	require.Contains(t, out, "bob is in no group")
	out, err = alice.login(browseAs("alice"))
	require.NoError(t, err)
	require.Contains(t, out, "signed in as alice")
	alice.ok("run", "list")
	alice.refused("user:alice lacks the permission cluster.manage\n  now: ask an admin", "session", "revoke", "carol")
	alice.refused("FY-AUTH-001", "run", "list", "--endpoint", s.Nodes()[0].Endpoint()) // A saved login is sent only to the endpoint that issued it.

	b := newBrowser(t)
	b.open(alice.ok("console"))
	cookie := s.cookie(b)
	s.answers(t, http.StatusOK, page, "Cookie", cookie)
	alice.ok("logout")
	alice.refused("FY-AUTH-001", "run", "list")
	s.answers(t, http.StatusUnauthorized, page, "Cookie", cookie)

	carol := s.terminal(t, endpoint)
	out, err = carol.login(func(link string) string { return find(t, `id="code"[^>]*>([^<]+)<`, browseAs("carol")(link)) }, "--paste", "-o", "name")
	require.NoError(t, err)
	carol.refused("FY-AUTH-020", "token", "create", "x", "--permission", "run.read")
	carol.ok("session", "revoke", "--id", find(t, `session/(\w+)`, out))
	carol.refused("sign in again: forgeyard login", "run", "list")
	carol.ok("logout")
}
