// This file signs a browser in with a token that its user, or a password manager, has entered in a form.

package signin

import (
	"net/http"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/access/token"
)

// maxForm limits the form's size in bytes, because it is read before its sender is known.
const maxForm = 32 << 10

// tokenForm handles the sign-in form. The server refuses a form from another origin, verifies the token, and limits wrong guesses.
type tokenForm struct{ sessions *Sessions }

func (s *Sessions) formRoute() access.Route {
	return access.Route{
		Method: http.MethodPost, Pattern: signInPath, Permission: access.ClusterRead, Form: true, Audit: "session.signin", Handler: tokenForm{s},
	}
}

// Token returns the form's token. It ignores the URL, which browsers and proxies record.
func (tokenForm) Token(w http.ResponseWriter, r *http.Request) string {
	r.Body = http.MaxBytesReader(w, r.Body, maxForm)
	if r.ParseForm() != nil {
		return ""
	}
	// A token has no spaces, but a copy from a file or a chat may have line breaks and a byte order mark.
	return strings.Join(strings.Fields(strings.TrimPrefix(r.PostForm.Get("password"), "\ufeff")), "")
}

// nextOf returns the page that the form's user has asked for, or "" if that is not a page of this console.
func nextOf(r *http.Request) string {
	if next := r.PostForm.Get("next"); isConsolePage(next) {
		return next
	}
	return ""
}

// ServeHTTP begins a session for the token's holder.
func (f tokenForm) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if means := access.CallerOf(r.Context()).Means; means == access.ByLoopback || means == access.BySocket {
		f.Refuse(w, r, token.ErrMalformed) // Those listeners admit a caller without looking at the token.
		return
	}
	session, err := f.sessions.beginFor(r, false)
	if err == nil {
		access.Describe(r.Context(), "session/"+session.ID, "with a token; until "+session.Until.UTC().Format(time.RFC3339))
		err = f.sessions.enter(w, r, session, nextOf(r))
	}
	if err != nil {
		f.Refuse(w, r, err)
	}
}

// Refuse shows the form again, empty, below the reason.
func (f tokenForm) Refuse(w http.ResponseWriter, r *http.Request, err error) {
	status, problem := access.Explain(err)
	switch status {
	case http.StatusUnauthorized:
		problem.Message, problem.Hint = "the token is incomplete, has expired, or was revoked", "enter all of it, or ask an admin for a new one"
	case http.StatusForbidden:
		problem.Hint = "a token for CI cannot open the console; ask an admin for a personal one"
	}
	f.sessions.renderSignIn(w, status, Page{Problem: &problem, Next: nextOf(r)})
}
