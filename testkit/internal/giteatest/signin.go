// This file sets up Gitea as an OpenID Connect provider, and signs users in.

package giteatest

import (
	"fmt"
	"html"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/stretchr/testify/require"
)

// Application is an OAuth client that Gitea knows.
type Application struct {
	server     *Server
	id         int64
	ClientID   string
	SecretFile string
}

// AddApplication registers an OAuth client with Gitea, using a placeholder redirect URL. Call Allow once the daemons' addresses are known.
func (s *Server) AddApplication() *Application {
	a := &Application{server: s, SecretFile: filepath.Join(s.t.TempDir(), "secret")}
	a.store(http.MethodPost, "", []string{s.URL + "/unused"})
	return a
}

// Allow registers the given daemons, such as "http://127.0.0.1:7480", as sign-in redirect targets in
// Gitea. It also writes a new secret to SecretFile.
func (a *Application) Allow(daemons ...string) {
	var redirects []string
	for _, daemon := range daemons {
		redirects = append(redirects, daemon+"/console/signin/callback")
	}
	a.store(http.MethodPatch, fmt.Sprint("/", a.id), redirects)
}

func (a *Application) store(method, id string, redirects []string) {
	var stored struct {
		ID       int64
		ClientID string `json:"client_id"`
		Secret   string `json:"client_secret"`
	}
	a.server.Call(Owner, method, "/user/applications/oauth2"+id, Object{"name": "Forgeyard", "confidential_client": true, "redirect_uris": redirects}, &stored)
	a.id, a.ClientID = stored.ID, stored.ClientID
	require.NoError(a.server.t, os.WriteFile(a.SecretFile, []byte(stored.Secret+"\n"), 0o600))
}

// Setting returns the text of the daemon setting api.oidc, for use in fleet.Options.OIDC. The argument
// maps groups to permissions, as in {"staff:developers": ["*"]}.
func (a *Application) Setting(groups string) string {
	return fmt.Sprintf("(issuer: %q, client_id: %q, client_secret: File(%q), groups: %s)", a.server.URL, a.ClientID, a.SecretFile, groups)
}

// AddToGroup adds a user to a group, which Gitea writes as ORGANISATION:TEAM. It creates the organisation
// and the team if necessary. The organisation must not have the same name as a user, such as Owner.
func (s *Server) AddToGroup(user, group string) {
	organisation, name, _ := strings.Cut(group, ":")
	// This fails harmlessly if the organisation exists. The search below catches other failures.
	s.Try(Owner, http.MethodPost, "/orgs", Object{"username": organisation})
	s.Try(Owner, http.MethodPost, "/orgs/"+organisation+"/teams", Object{"name": name, "permission": "read", "units": []string{"repo.code"}})
	var teams struct{ Data []struct{ ID int64 } }
	s.Call(Owner, http.MethodGet, "/orgs/"+organisation+"/teams/search?q="+name, nil, &teams)
	require.Len(s.t, teams.Data, 1, "teams named like %s", group)
	s.Call(Owner, http.MethodPut, fmt.Sprintf("/teams/%d/members/%s", teams.Data[0].ID, user), nil, nil)
}

var hiddenField = regexp.MustCompile(`<input type="hidden" name="(\w+)" value="([^"]*)"`)

// SignIn opens a link to Gitea, and submits the login and authorization forms as the given user. It returns the first response that is not one
// of these forms, and its body. The browser needs a cookie jar. In Chromium, the forms' selectors are #user_name, #password and #authorize-app.
func (s *Server) SignIn(browser *http.Client, user, link string) (*http.Response, string) {
	s.t.Helper()
	answer, err := browser.Get(link)
	for step := 0; ; step++ {
		require.NoError(s.t, err)
		body, failed := io.ReadAll(answer.Body)
		require.NoError(s.t, failed)
		require.NoError(s.t, answer.Body.Close())
		at := answer.Request.URL
		action := map[string]string{"/user/login": at.RequestURI(), "/login/oauth/authorize": "/login/oauth/grant"}[at.Path]
		if action == "" {
			return answer, string(body)
		}
		require.True(s.t, step < 2 && answer.StatusCode == http.StatusOK, "Gitea does not let %s in at %s: %s", user, at, answer.Status)
		form := url.Values{"user_name": {user}, "password": {Password}, "granted": {"true"}}
		for _, field := range hiddenField.FindAllStringSubmatch(string(body), -1) {
			form.Set(field[1], html.UnescapeString(field[2]))
		}
		answer, err = browser.PostForm(s.URL+action, form)
	}
}
