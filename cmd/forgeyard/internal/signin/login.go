// This file implements the daemon's side of `forgeyard login`. The user signs in at the identity provider in a browser, which passes a code
// to the CLI. The CLI exchanges the code for a token at the daemon. PKCE ensures that only the CLI process that began the login can do so.

package signin

import (
	"cmp"
	"context"
	"crypto/subtle"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"golang.org/x/oauth2"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/access/token"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// terminal identifies the `forgeyard login` process that started a sign-in. It is zero if the sign-in started in the browser.
type terminal struct {
	Challenge string `json:"challenge,omitempty"`
	Port      int    `json:"port,omitempty"` // Port is a loopback port on the browser's machine, or 0 if the user pastes the code.
}

var challengeForm = lazyregexp.New(`^[A-Za-z0-9_-]{43}$`)

func terminalOf(q url.Values) (t terminal, err error) {
	t.Challenge = q.Get("challenge")
	if (q.Has("challenge") || q.Has("port")) && !challengeForm.MatchString(t.Challenge) {
		return t, access.ErrBadRequest.Because("the link is incomplete").Hinted("copy all of the link that forgeyard login prints")
	}
	t.Port, err = access.QueryInt(q, "port", 0, 1<<16-1)
	return t, err
}

// answerTerminal passes the login code, or the refusal, to the waiting `forgeyard login` command, so that it does not wait until its timeout.
func (s *Sessions) answerTerminal(w http.ResponseWriter, r *http.Request, t terminal, session claims, err error) error {
	var code string
	session.Challenge = t.Challenge
	if err == nil {
		code, err = s.sign(session, codeAudience, s.cfg.Now().Add(linkLife))
	}
	if t.Port == 0 {
		if err == nil {
			s.renderSignIn(w, http.StatusOK, Page{Code: code})
		}
		return err
	}
	answer := url.Values{"challenge": {t.Challenge}, "code": {code}}
	if err != nil {
		_, p := access.Explain(err)
		answer = url.Values{"challenge": {t.Challenge}, "error": {p.Code}, "message": {p.Message}, "hint": {p.Hint}}
	}
	w.Header().Set("Cache-Control", "no-store")
	http.Redirect(w, r, fmt.Sprintf("http://127.0.0.1:%d/?%s", t.Port, answer.Encode()), http.StatusSeeOther)
	return nil
}

func (s *Sessions) loginPage(_ http.ResponseWriter, r *http.Request) (int, model.LoginPage, error) {
	if s.cfg.OIDC.Issuer == "" {
		return 0, model.LoginPage{}, errNoProvider
	}
	origin := cmp.Or(strings.TrimSuffix(s.cfg.PublicURL, "/"), s.origin(r))
	return http.StatusOK, model.LoginPage{APIVersion: apiVersion, Kind: "LoginPage", URL: origin + startPath}, nil
}

func (s *Sessions) login(w http.ResponseWriter, r *http.Request) (_ int, doc model.Login, err error) {
	var in model.LoginRequest
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, doc, err
	}
	session, err := s.verify(in.Code, codeAudience)
	if err != nil || subtle.ConstantTimeCompare([]byte(session.Challenge), []byte(oauth2.S256ChallengeFromVerifier(in.Verifier))) != 1 {
		return 0, doc, errRefused.Because("the code is incomplete, belongs to another login, or is older than %.0f minutes", linkLife.Minutes()).
			Hinted("run forgeyard login again")
	}
	session.Challenge = ""
	text, err := s.sign(session, loginAudience, session.Until.Time)
	return http.StatusOK, model.Login{
		APIVersion: apiVersion, Kind: "Login", ID: session.ID, Name: holderOf(session.Subject), Permissions: s.permissions(session),
		ExpiresAt: session.Until.UTC(), Token: token.LoginPrefix + text,
	}, err
}

func (s *Sessions) verifyLogin(text string) (claims, error) {
	session, err := s.verify(strings.TrimPrefix(text, token.LoginPrefix), loginAudience)
	if err != nil {
		return session, errSession.Because("the login has expired or was revoked").Hinted("sign in again: forgeyard login")
	}
	return session, nil
}

// VerifyLogin returns the caller that a token from forgeyard login authenticates. Its errors are *access.Fault.
func (s *Sessions) VerifyLogin(_ context.Context, text string) (access.Caller, error) {
	session, err := s.verifyLogin(text)
	if err != nil {
		return access.Caller{}, err
	}
	return access.NewCaller(access.ByLogin, holderOf(session.Subject), session.ID, s.permissions(session)...), nil
}

// logout needs no permission, because the holder of a token may always revoke it.
func (s *Sessions) logout(w http.ResponseWriter, r *http.Request) (_ int, doc model.SessionRevocation, err error) {
	var in model.LogoutRequest
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, doc, err
	}
	session, err := s.verifyLogin(in.Token)
	if err != nil {
		return 0, doc, err
	}
	return http.StatusOK, s.revocation(session.ID, ""), s.end(r.Context(), session)
}
