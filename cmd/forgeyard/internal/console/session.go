// Sign-in: a short-lived link becomes a session cookie.
//
// Both are JWTs that a node signs with its own key and that carry its certificate. Any daemon can check one against
// the cluster's authority, so sessions need no shared secret, no quorum and no PostgreSQL.

package console

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// LinksPath is where a caller of the API gets a sign-in link.
const LinksPath = "/v1/console/links"

const (
	linkLife    = 2 * time.Minute
	sessionLife = 8 * time.Hour
	cookieName  = "forgeyard_session"

	linkAudience    = "forgeyard console link"
	sessionAudience = "forgeyard console session"
)

var errSession = &access.Fault{
	Status: http.StatusUnauthorized, Code: "FY-AUTH-030", Message: "the sign-in link or session is not valid any more",
	Hint: "get a new link: forgeyard console",
}

type claims struct {
	jwt.RegisteredClaims
	Permissions []access.Permission `json:"perm"`
	Until       *jwt.NumericDate    `json:"until"` // the session's end
}

type sessions struct {
	cfg Config
	own ed25519.PrivateKey // of a daemon without a certificate
}

func newSessions(cfg Config) *sessions {
	seed := make([]byte, ed25519.SeedSize)
	rand.Read(seed)
	return &sessions{cfg: cfg, own: ed25519.NewKeyFromSeed(seed)}
}

func (s *sessions) sign(c claims, audience string, expires time.Time) (string, error) {
	c.Audience, c.ExpiresAt = jwt.ClaimStrings{audience}, jwt.NewNumericDate(expires)
	token := jwt.NewWithClaims(jwt.SigningMethodEdDSA, c)
	if s.cfg.Identity == nil {
		return token.SignedString(s.own)
	}
	cert, err := s.cfg.Identity.GetClientCertificate(nil)
	if err != nil {
		return "", err
	}
	token.Header["x5c"] = []string{base64.StdEncoding.EncodeToString(cert.Certificate[0])}
	return token.SignedString(cert.PrivateKey)
}

func (s *sessions) verify(text, audience string) (c claims, err error) {
	_, err = jwt.ParseWithClaims(text, &c, s.keyOf,
		jwt.WithValidMethods([]string{jwt.SigningMethodEdDSA.Alg()}), jwt.WithAudience(audience), jwt.WithExpirationRequired(), jwt.WithTimeFunc(s.cfg.Now))
	if err != nil || c.Until == nil {
		return claims{}, errSession
	}
	return c, nil
}

// keyOf accepts only the key of a present member: agents and admins have certificates of the same authority.
func (s *sessions) keyOf(token *jwt.Token) (any, error) {
	if s.cfg.Identity == nil {
		return s.own.Public(), nil
	}
	chain, _ := token.Header["x5c"].([]any)
	if len(chain) != 1 {
		return nil, errSession
	}
	text, _ := chain[0].(string)
	der, err := base64.StdEncoding.DecodeString(text)
	if err != nil {
		return nil, err
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, err
	}
	subject, err := s.cfg.Identity.VerifyClient([]*x509.Certificate{cert}, s.cfg.Now())
	if err != nil {
		return nil, err
	}
	node, isNode := subject.NodeID()
	if _, member := s.cfg.Backend.View().Member(node); !isNode || !member && node != s.cfg.Backend.Self().Node {
		return nil, errors.New("not signed by a member")
	}
	return cert.PublicKey, nil
}

func (s *sessions) serveLink(w http.ResponseWriter, r *http.Request) {
	var req LinkRequest
	if err := access.ReadJSON(w, r, &req); err != nil {
		access.WriteError(w, err)
		return
	}
	caller, now := access.CallerOf(r.Context()), s.cfg.Now()
	c := claims{Until: jwt.NewNumericDate(sessionEnd(r, caller, now))}
	c.Subject = caller.String()
	c.Permissions = slices.DeleteFunc(access.Permissions(), func(p access.Permission) bool {
		return !caller.May(p) || req.ReadOnly && !strings.HasSuffix(string(p), ".read")
	})
	link := Link{APIVersion: "forgeyard.dev/v1", Kind: "ConsoleLink", Expires: now.Add(linkLife).UTC(), SessionEnds: c.Until.UTC(), Permissions: c.Permissions}
	token, err := s.sign(c, linkAudience, link.Expires)
	if err != nil {
		access.WriteError(w, err)
		return
	}
	if link.URL = "/console/signin?token=" + token; caller.Means != access.BySocket { // the socket has no address for a browser
		link.URL = map[bool]string{false: "http://", true: "https://"}[r.TLS != nil] + r.Host + link.URL
	}
	access.Describe(r.Context(), "console", "a session until "+link.SessionEnds.Format(time.RFC3339))
	access.WriteJSON(w, http.StatusOK, link)
}

// sessionEnd keeps a session from outliving the credential that asked for it, which the server has verified.
func sessionEnd(r *http.Request, caller access.Caller, now time.Time) time.Time {
	end, own := now.Add(sessionLife), time.Time{}
	switch caller.Means {
	case access.ByCertificate:
		own = r.TLS.PeerCertificates[0].NotAfter
	case access.ByToken:
		var c jwt.RegisteredClaims
		_, text, _ := strings.Cut(r.Header.Get("Authorization"), " ")
		if _, _, err := jwt.NewParser().ParseUnverified(text, &c); err == nil && c.ExpiresAt != nil {
			own = c.ExpiresAt.Time
		}
	}
	if !own.IsZero() && own.Before(end) {
		return own
	}
	return end
}

// signIn trades a link for a session. Without a link it says how to get one.
func (c *Console) signIn(w http.ResponseWriter, r *http.Request) {
	link := r.URL.Query().Get("token")
	if link == "" {
		c.renderSignIn(w, http.StatusOK, nil)
		return
	}
	claims, err := c.sessions.verify(link, linkAudience)
	var session string
	if err == nil {
		session, err = c.sessions.sign(claims, sessionAudience, claims.Until.Time)
	}
	if err != nil {
		c.renderSignIn(w, http.StatusUnauthorized, err)
		return
	}
	setCookie(w, r, session, int(claims.Until.Sub(c.cfg.Now()).Seconds()))
	http.Redirect(w, r, "/console/", http.StatusSeeOther)
}

func setCookie(w http.ResponseWriter, r *http.Request, value string, seconds int) {
	http.SetCookie(w, &http.Cookie{
		Name: cookieName, Value: value, Path: "/console", MaxAge: seconds, HttpOnly: true, Secure: r.TLS != nil, SameSite: http.SameSiteLaxMode,
	})
}

func (c *Console) renderSignIn(w http.ResponseWriter, status int, err error) {
	v := view{Section: section{Title: "Sign in", template: "signin"}}
	if err != nil {
		_, problem := access.Explain(err)
		v.Data = problem.Message
	}
	c.render(w, status, v)
}

// signedIn is a handler that also takes a session. Only the console's routes do, never the API's.
type signedIn struct {
	console *Console
	http.HandlerFunc
}

// Authenticate implements access.Authenticator.
func (h signedIn) Authenticate(r *http.Request) (access.Caller, bool, error) {
	cookie, err := r.Cookie(cookieName)
	if err != nil {
		return access.Caller{}, false, nil
	}
	c, err := h.console.sessions.verify(cookie.Value, sessionAudience)
	if err != nil {
		return access.Caller{}, true, err
	}
	return access.NewCaller(access.BySession, c.Subject, "", c.Permissions...), true, nil
}

// Refuse shows a page instead of an error document, and drops a session that has ended.
func (h signedIn) Refuse(w http.ResponseWriter, r *http.Request, err error) {
	status, _ := access.Explain(err)
	if errors.Is(err, errSession) {
		setCookie(w, r, "", -1)
	} else if status == http.StatusUnauthorized {
		err = nil
	}
	h.console.renderSignIn(w, status, err)
}

// csrfToken is known only to pages of this session. The server's check of the request's origin comes first.
func csrfToken(r *http.Request) string {
	cookie, err := r.Cookie(cookieName)
	if err != nil {
		return ""
	}
	sum := sha256.Sum256([]byte("csrf " + cookie.Value))
	return hex.EncodeToString(sum[:16])
}

func validCSRF(r *http.Request) bool {
	return subtle.ConstantTimeCompare([]byte(r.PostFormValue("csrf")), []byte(csrfToken(r))) == 1
}
