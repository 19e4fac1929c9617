// This file signs a browser in: by a link of forgeyard console, or at the provider (authorization code flow with PKCE).
//
// A sign-in in progress is a signed cookie, so the browser may come back to any daemon.

package signin

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"net/url"
	"path"
	"strings"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/golang-jwt/jwt/v5"
	"golang.org/x/oauth2"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/model"
)

const (
	signInPath   = "/console/signin"
	startPath    = signInPath + "/start"
	callbackPath = signInPath + "/callback"

	flowCookie = "forgeyard_signin_" // the prefix of the sign-in cookie's name; the OAuth state is appended, so that several tabs can sign in at once
	flowLife   = 10 * time.Minute
	// nextCookie holds the page that a browser asked for before it had a session.
	nextCookie = "forgeyard_next"
)

var errNoProvider = &access.Fault{
	Status: http.StatusNotFound, Code: "FY-AUTH-035", Message: "this daemon has no sign-in provider",
	Hint: "set api.oidc on every daemon, or use a token or an admin certificate",
}

// flow is the state of a sign-in that is waiting for the identity provider's callback.
type flow struct {
	State    string `json:"state"`
	Nonce    string `json:"nonce"`
	Verifier string `json:"verifier"`
	Redirect string `json:"redirect"`
	Next     string `json:"next,omitempty"` // the page to land on
	terminal
}

// Routes returns the routes for signing in and out. A route that needs no authentication must also be on the allowlist in package server.
func (s *Sessions) Routes() []access.Route {
	page := func(pattern string, h http.HandlerFunc) access.Route {
		return access.Route{Method: http.MethodGet, Pattern: pattern, Permission: access.Public, Handler: h}
	}
	links := access.Route{
		Method: http.MethodPost, Pattern: LinksPath, Permission: access.ClusterRead, Audit: "console.link", Handler: http.HandlerFunc(s.serveLink),
		Doc: &access.Doc{
			Summary: "Make a sign-in link for the console", Request: access.JSONOf[model.ConsoleLinkRequest](), Response: access.JSONOf[model.ConsoleLink](),
		},
	}
	return append(s.routes(), page(signInPath, s.signIn), page(startPath, s.start), page(callbackPath, s.callback), links, s.formRoute())
}

// signIn exchanges a sign-in link for a session. Without a link, it shows the form for a token.
func (s *Sessions) signIn(w http.ResponseWriter, r *http.Request) {
	link := r.URL.Query().Get("token")
	if link == "" {
		s.renderSignIn(w, http.StatusOK, Page{})
		return
	}
	session, err := s.verify(link, linkAudience)
	if err == nil {
		err = s.enter(w, r, session, s.takeNext(w, r))
	}
	if err != nil {
		s.refuse(w, "", err)
	}
}

// rememberNext saves the requested page in a cookie, so that the user returns there after opening a
// sign-in link. It does so only for browser navigations, and not for a page's background requests.
func (s *Sessions) rememberNext(w http.ResponseWriter, r *http.Request, next string) {
	if next != "" && r.Header.Get("Sec-Fetch-Mode") == "navigate" {
		s.setCookie(w, r, nextCookie, signInPath, url.QueryEscape(next), flowLife)
	}
}

// takeNext returns the page that rememberNext has stored, and deletes its cookie. It returns "" if there is none.
func (s *Sessions) takeNext(w http.ResponseWriter, r *http.Request) string {
	cookie, err := r.Cookie(nextCookie)
	if err != nil {
		return ""
	}
	s.setCookie(w, r, nextCookie, signInPath, "", -time.Second)
	if next, err := url.QueryUnescape(cookie.Value); err == nil && isConsolePage(next) {
		return next
	}
	return ""
}

// enter sets the session cookie, and redirects the browser to the URL in `next`.
func (s *Sessions) enter(w http.ResponseWriter, r *http.Request, session claims, next string) error {
	text, err := s.sign(session, sessionAudience, session.Until.Time)
	if err == nil {
		s.setCookie(w, r, cookieName, "/console", text, session.Until.Sub(s.cfg.Now()))
		http.Redirect(w, r, cmp.Or(next, "/console/"), http.StatusSeeOther)
	}
	return err
}

// SignOut revokes the request's session and drops its cookie.
func (s *Sessions) SignOut(w http.ResponseWriter, r *http.Request) {
	s.setCookie(w, r, cookieName, "/console", "", -time.Second)
	if cookie, err := r.Cookie(cookieName); err == nil {
		if session, err := s.verify(cookie.Value, sessionAudience); err == nil && session.ID != "" {
			if err := s.end(r.Context(), session); err != nil {
				_, why := access.Explain(err)
				s.renderSignIn(w, http.StatusOK, Page{Notice: "This browser is signed out, but a copy of its cookie would still work: " + why.Message})
				return
			}
		}
	}
	http.Redirect(w, r, signInPath, http.StatusSeeOther)
}

// setCookie sets an HttpOnly cookie with the given lifetime. A negative lifetime deletes the cookie.
func (s *Sessions) setCookie(w http.ResponseWriter, r *http.Request, name, path, value string, life time.Duration) {
	http.SetCookie(w, &http.Cookie{
		Name: name, Value: value, Path: path, MaxAge: int(life.Seconds()), HttpOnly: true, SameSite: http.SameSiteLaxMode,
		Secure: r.TLS != nil || strings.HasPrefix(s.origin(r), "https:"),
	})
}

// origin returns the address by which the browser reaches this daemon. That is api.public_url behind a third-party proxy,
// and otherwise the request's own host, which the server has checked.
func (s *Sessions) origin(r *http.Request) string {
	proxied := cmp.Or(r.Header.Get("Forwarded"), r.Header.Get("X-Forwarded-For"), r.Header.Get("X-Forwarded-Host"), r.Header.Get("X-Forwarded-Proto")) != ""
	switch public, err := url.Parse(s.cfg.PublicURL); {
	case r.Header[access.VisitorHeader] != nil:
		return ownOrigin(r)
	case err == nil && public.Host != "" && (proxied || strings.EqualFold(public.Host, r.Host)):
		return strings.TrimSuffix(s.cfg.PublicURL, "/")
	}
	return ownOrigin(r)
}

// ownOrigin returns the web origin to which r was sent. A request that a host's proxy has forwarded
// counts as HTTPS, because the proxy serves the console only over HTTPS.
func ownOrigin(r *http.Request) string {
	if r.TLS != nil || r.Header[access.VisitorHeader] != nil {
		return "https://" + strings.TrimSuffix(r.Host, ":443")
	}
	return "http://" + r.Host
}

// maxNext limits the length in bytes of the redirect target, so that the sign-in cookie stays within a browser's size limit.
const maxNext = 1024

// isConsolePage reports whether a browser that is sent to target stays in this console.
func isConsolePage(target string) bool {
	inside := func(p string) bool {
		p = path.Clean(p)
		return strings.HasPrefix(p+"/", "/console/") && !strings.HasPrefix(p, signInPath)
	}
	u, err := url.Parse(target)
	sent, _, _ := strings.Cut(target, "?") // http.Redirect treats everything before the "?" as a path and cleans it, even a fragment.
	return err == nil && len(target) <= maxNext && strings.HasPrefix(target, "/console/") && !strings.Contains(u.Path, `\`) && inside(u.Path) && inside(sent)
}

// start sends the browser to the provider.
func (s *Sessions) start(w http.ResponseWriter, r *http.Request) {
	f := flow{
		State: rand.Text(), Nonce: rand.Text(), Verifier: oauth2.GenerateVerifier(), Redirect: s.origin(r) + callbackPath, Next: r.URL.Query().Get("next"),
	}
	if f.Next != "" && !isConsolePage(f.Next) {
		s.refuse(w, "", access.ErrBadRequest.Because("a sign-in can redirect only to a page of this console"))
		return
	}
	var err error
	if f.terminal, err = terminalOf(r.URL.Query()); err == nil {
		err = s.leaveFor(w, r, f)
	}
	if err != nil {
		s.refuse(w, f.Next, err)
	}
}

func (s *Sessions) leaveFor(w http.ResponseWriter, r *http.Request, f flow) error {
	if s.cfg.OIDC.Issuer == "" {
		return errNoProvider
	}
	at, err := s.provider().connect(r.Context(), f.Redirect)
	if err != nil {
		return err
	}
	ends := s.cfg.Now().Add(flowLife)
	text, err := s.sign(claims{Flow: &f, Until: jwt.NewNumericDate(ends)}, flowAudience, ends)
	if err != nil {
		return err
	}
	s.setCookie(w, r, flowCookie+f.State, callbackPath, text, flowLife)
	w.Header().Set("Cache-Control", "no-store")
	http.Redirect(w, r, at.oauth.AuthCodeURL(f.State, oidc.Nonce(f.Nonce), oauth2.S256ChallengeOption(f.Verifier)), http.StatusSeeOther)
	return nil
}

// callback handles the browser's redirect back from the identity provider.
func (s *Sessions) callback(w http.ResponseWriter, r *http.Request) {
	state := r.URL.Query().Get("state")
	var begun claims
	if cookie, err := r.Cookie(flowCookie + state); err == nil {
		begun, _ = s.verify(cookie.Value, flowAudience) // The error is ignored here, because an invalid cookie is rejected below.
		s.setCookie(w, r, cookie.Name, callbackPath, "", -time.Second)
	}
	f := begun.Flow
	if f == nil || f.State != state {
		s.refuse(w, "", errRefused.Because("this browser has not begun this sign-in, or began it more than %.0f minutes ago", flowLife.Minutes()))
		return
	}
	session, err := s.admit(r, *f)
	switch {
	case f.Challenge != "":
		err = s.answerTerminal(w, r, f.terminal, session, err)
	case err == nil:
		err = s.enter(w, r, session, f.Next)
	}
	if err != nil {
		s.refuse(w, f.Next, err)
	}
}

// admit creates a session for the user whom the identity provider has authenticated.
func (s *Sessions) admit(r *http.Request, f flow) (claims, error) {
	q := r.URL.Query()
	if q.Has("error") {
		return claims{}, errRefused.Because("the provider answered %.64q: %.200s", q.Get("error"), q.Get("error_description"))
	}
	who, err := s.provider().identify(r.Context(), f, q.Get("code"))
	actor := access.NewCaller(access.ByLogin, who.name, "").String()
	// Audit a refused sign-in only if the user was identified but is in no permitted group. Other failures
	// need no account, so anyone could flood the audit log with them.
	if errors.Is(err, errNoGroup) {
		s.record(r.Context(), cluster.AuditRecord{Actor: actor, Action: "session.signin", Target: "session", Outcome: "refused", Detail: err.Error()})
	}
	if err != nil {
		return claims{}, err
	}
	session := s.begin(actor)
	session.Groups = who.groups
	s.record(r.Context(), cluster.AuditRecord{
		Actor: actor, Action: "session.signin", Target: "session/" + session.ID, Outcome: "accepted",
		Detail: "groups " + strings.Join(who.groups, ", ") + "; until " + session.Until.UTC().Format(time.RFC3339),
	})
	return session, nil
}

// record writes an audit record for a public route. The server does not audit public routes itself.
func (s *Sessions) record(ctx context.Context, record cluster.AuditRecord) {
	if s.cfg.Audit == nil {
		return
	}
	if err := s.cfg.Audit.Record(context.WithoutCancel(ctx), record); err != nil {
		s.cfg.Logger.Error("an audit record could not be written", "action", record.Action, "actor", record.Actor, "target", record.Target, "error", err)
	}
}

// Page is the data of the sign-in page.
type Page struct {
	Problem  *access.Problem
	Notice   string
	Next     string // the page that the visitor asked for
	Provider string // Provider is the provider's host name, or "" if none is configured.
	Code     string // for a person to paste into forgeyard login
}

// refuse shows the error, and offers a new sign-in that then redirects to the URL in `next`.
func (s *Sessions) refuse(w http.ResponseWriter, next string, err error) {
	status, problem := access.Explain(err)
	s.renderSignIn(w, status, Page{Problem: &problem, Next: next})
}

func (s *Sessions) renderSignIn(w http.ResponseWriter, status int, page Page) {
	if issuer, err := url.Parse(s.cfg.OIDC.Issuer); err == nil {
		page.Provider = issuer.Host
	}
	s.cfg.Render(w, status, page)
}
