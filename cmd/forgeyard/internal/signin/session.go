// Package signin signs users in: with a token, by a link, or at an OpenID Connect provider. It keeps their sessions and revokes them.
//
// Sessions, and the links and codes that lead to one, are JWTs that a node signs with its own key and that carry its certificate. Any daemon can check
// one against the cluster's CA, so a sign-in needs no shared secret, no quorum and no PostgreSQL. Raft holds only revocations.
package signin

import (
	"crypto"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/credentials"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// LinksPath is where a caller of the API gets a sign-in link.
const LinksPath = "/v1/console/links"

const (
	linkLife    = 2 * time.Minute
	sessionLife = 8 * time.Hour
	cookieName  = "forgeyard_session"

	linkAudience    = "forgeyard console link"
	sessionAudience = "forgeyard console session"
	flowAudience    = "forgeyard console sign-in"
	codeAudience    = "forgeyard login code"
	loginAudience   = "forgeyard login"

	apiVersion = "forgeyard.dev/v1"
	maxSigned  = 4000 // the maximum size of a signed session in bytes, because browsers silently drop larger cookies
)

var errSession = &access.Fault{
	Status: http.StatusUnauthorized, Code: "FY-AUTH-030", Message: "the sign-in link or session is not valid any more",
	Hint: "sign in again with your token, or get a new link: forgeyard console",
}

type claims struct {
	jwt.RegisteredClaims
	Permissions []access.Permission `json:"perm"`
	Until       *jwt.NumericDate    `json:"until"` // when the session expires

	Since     fsm.UnixMilli `json:"since,omitempty"`
	Groups    []string      `json:"groups,omitempty"` // Groups lists the user's groups at the provider.
	ReadOnly  bool          `json:"read_only,omitempty"`
	Parent    parent        `json:"parent,omitzero"`
	Challenge string        `json:"challenge,omitempty"` // Challenge is the PKCE challenge of a login code.
	Flow      *flow         `json:"flow,omitempty"`      // Flow is set for a sign-in in progress, which has no session yet.
}

// Config configures Sessions.
type Config struct {
	Backend  cluster.Backend
	Identity *pki.Identity // Identity signs sessions. If it is nil, they are valid only in this process.
	Now      func() time.Time

	OIDC      config.OIDC            // If OIDC is zero, users can sign in only with a token or by link.
	Committer *credentials.Committer // revokes sessions
	PublicURL string
	// TrustsKey reports whether a token-signing key is still trusted. Sessions signed with an untrusted
	// key are invalid. If TrustsKey is nil, all keys are trusted.
	TrustsKey func(id string) bool
	Audit     cluster.Audit // nil keeps no record of sign-ins
	Logger    *slog.Logger
	Render    func(w http.ResponseWriter, status int, page Page) // shows the sign-in page
}

// Sessions signs people in and out, and verifies their cookies and logins.
type Sessions struct {
	cfg Config
	own ed25519.PrivateKey // own is the signing key of a daemon that has no certificate.
}

// New makes the sessions of a daemon.
func New(cfg Config) *Sessions {
	seed := make([]byte, ed25519.SeedSize)
	rand.Read(seed)
	return &Sessions{cfg: cfg, own: ed25519.NewKeyFromSeed(seed)}
}

func (s *Sessions) sign(c claims, audience string, expires time.Time) (string, error) {
	c.Audience, c.ExpiresAt = jwt.ClaimStrings{audience}, jwt.NewNumericDate(expires)
	token := jwt.NewWithClaims(jwt.SigningMethodEdDSA, c)
	var key crypto.PrivateKey = s.own
	if s.cfg.Identity != nil {
		cert, err := s.cfg.Identity.GetClientCertificate(nil)
		if err != nil {
			return "", err
		}
		token.Header["x5c"], key = []string{base64.StdEncoding.EncodeToString(cert.Certificate[0])}, cert.PrivateKey
	}
	text, err := token.SignedString(key)
	if len(text) > maxSigned {
		return "", access.ErrBadRequest.Because("there are too many groups or permissions to fit into a session").
			Hinted("use fewer groups, and prefixes such as shop/*")
	}
	return text, err
}

func (s *Sessions) verify(text, audience string) (c claims, err error) {
	_, err = jwt.ParseWithClaims(text, &c, s.keyOf,
		jwt.WithValidMethods([]string{jwt.SigningMethodEdDSA.Alg()}), jwt.WithAudience(audience), jwt.WithExpirationRequired(), jwt.WithTimeFunc(s.cfg.Now))
	if err != nil || c.Until == nil || s.revoked(c) {
		return claims{}, errSession
	}
	return c, nil
}

// keyOf returns the key with which to verify a session token. It accepts only the certificate of a current cluster member,
// because agents and admins have certificates from the same CA.
func (s *Sessions) keyOf(token *jwt.Token) (any, error) {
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
		return nil, errors.New("the session token was not signed by a member of the cluster")
	}
	return cert.PublicKey, nil
}

// begin returns the claims for a new session, which has no permissions yet.
func (s *Sessions) begin(subject string) claims {
	now := s.cfg.Now()
	return claims{
		RegisteredClaims: jwt.RegisteredClaims{ID: rand.Text(), Subject: subject},
		Since:            fsm.UnixMilli(now.UnixMilli()), Until: jwt.NewNumericDate(now.Add(sessionLife)),
	}
}

// beginFor returns the claims for a new session of a request's caller. The session ends with the caller's credential.
func (s *Sessions) beginFor(r *http.Request, readOnly bool) (claims, error) {
	caller := access.CallerOf(r.Context())
	c := s.begin(caller.String())
	err := s.inherit(&c, r, caller)
	c.ReadOnly = readOnly
	// A read-only session lists no write permissions either.
	c.Permissions = slices.DeleteFunc(c.Permissions, func(p access.Permission) bool { return p.Check(nil) != nil || readOnly && !reads(p) })
	return c, err
}

// permissions returns the permissions stored in a session, plus those that this daemon's configuration grants to the user's groups.
func (s *Sessions) permissions(c claims) []access.Permission {
	all := append([]access.Permission{}, c.Permissions...)
	for _, group := range c.Groups {
		for _, text := range s.cfg.OIDC.Groups[group] {
			more := []access.Permission{access.Permission(text)}
			if text == config.EveryPermission {
				more = access.Permissions()
			}
			all = append(all, slices.DeleteFunc(more, func(p access.Permission) bool { return slices.Contains(all, p) })...)
		}
	}
	return slices.DeleteFunc(all, func(p access.Permission) bool { return c.ReadOnly && !reads(p) })
}

func reads(p access.Permission) bool {
	plain, _ := p.Split()
	return strings.HasSuffix(string(plain), ".read")
}

// routes returns the API's routes for sessions, except for LinksPath.
func (s *Sessions) routes() []access.Route {
	ended := access.JSONOf[model.SessionRevocation]()
	return []access.Route{
		{Method: http.MethodGet, Pattern: "/v1/login", Handler: access.JSON(s.loginPage), Doc: &access.Doc{
			Summary: "Sign in with a browser on behalf of the command line", Response: access.JSONOf[model.LoginPage](),
		}},
		{Method: http.MethodPost, Pattern: "/v1/login", Handler: access.JSON(s.login), Doc: &access.Doc{
			Summary: "Trade the code of a sign-in for a token", Request: access.JSONOf[model.LoginRequest](), Response: access.JSONOf[model.Login](),
		}},
		{Method: http.MethodPost, Pattern: "/v1/logout", Handler: access.JSON(s.logout), Doc: &access.Doc{
			Summary: "Revoke the token of a login", Request: access.JSONOf[model.LogoutRequest](), Response: ended,
		}},
		{Method: http.MethodPost, Pattern: "/v1/sessions/revoke", Permission: access.ClusterManage,
			Audit: "session.revoke", Handler: access.JSON(s.revoke), Doc: &access.Doc{
				Summary: "Revoke one session, or all of a person's", Request: access.JSONOf[model.SessionRevokeRequest](), Response: ended,
			}},
	}
}

func (s *Sessions) serveLink(w http.ResponseWriter, r *http.Request) {
	var req model.ConsoleLinkRequest
	caller := access.CallerOf(r.Context())
	if err := access.ReadJSON(w, r, &req); err != nil {
		access.WriteError(w, err)
		return
	}
	c, err := s.beginFor(r, req.ReadOnly)
	if err != nil {
		access.WriteError(w, err)
		return
	}
	link := model.ConsoleLink{
		APIVersion: apiVersion, Kind: "ConsoleLink", Expires: s.cfg.Now().Add(linkLife).UTC(), SessionEnds: c.Until.UTC(), Permissions: s.permissions(c),
	}
	token, err := s.sign(c, linkAudience, link.Expires)
	if err != nil {
		access.WriteError(w, err)
		return
	}
	link.URL = signInPath + "?token=" + token
	if caller.Means != access.BySocket { // A request over the admin socket has no address that a browser could use.
		link.URL = ownOrigin(r) + link.URL
	}
	access.Describe(r.Context(), "console", "session "+c.ID+" until "+link.SessionEnds.Format(time.RFC3339))
	access.WriteJSON(w, http.StatusOK, link)
}

// signedIn is a handler that also accepts a session cookie. Only the console's routes do, never the API's.
type signedIn struct {
	sessions *Sessions
	http.HandlerFunc
}

// Accept returns h as a handler that also accepts a session cookie.
func (s *Sessions) Accept(h http.HandlerFunc) http.Handler { return signedIn{s, h} }

// Authenticate implements access.Authenticator.
func (h signedIn) Authenticate(r *http.Request) (access.Caller, bool, error) {
	cookie, err := r.Cookie(cookieName)
	if err != nil {
		return access.Caller{}, false, nil
	}
	c, err := h.sessions.verify(cookie.Value, sessionAudience)
	if err != nil {
		return access.Caller{}, true, err
	}
	return access.NewCaller(access.BySession, c.Subject, c.ID, h.sessions.permissions(c)...), true, nil
}

// Refuse responds with an HTML page instead of a JSON error. If the session is no longer valid, it deletes the session cookie.
func (h signedIn) Refuse(w http.ResponseWriter, r *http.Request, err error) {
	var next string
	if r.Method == http.MethodGet && isConsolePage(r.URL.RequestURI()) {
		next = r.URL.RequestURI()
	} else if form, err := url.Parse(r.Referer()); err == nil && isConsolePage(form.RequestURI()) {
		next = form.RequestURI() // The visitor returns to the form that could not be sent.
	}
	h.sessions.rememberNext(w, r, next)
	if status, _ := access.Explain(err); errors.Is(err, errSession) {
		h.sessions.setCookie(w, r, cookieName, "/console", "", -time.Second)
	} else if status == http.StatusUnauthorized {
		h.sessions.renderSignIn(w, status, Page{Next: next})
		return
	}
	h.sessions.refuse(w, next, err)
}

// CSRFToken returns a token known only to this session's pages. It is a second defence, in addition to the server's check of the request's origin.
func CSRFToken(r *http.Request) string {
	cookie, err := r.Cookie(cookieName)
	if err != nil {
		return ""
	}
	sum := sha256.Sum256([]byte("csrf " + cookie.Value))
	return hex.EncodeToString(sum[:16])
}

// ValidCSRF reports whether a form comes from a page of the request's session.
func ValidCSRF(r *http.Request) bool {
	return subtle.ConstantTimeCompare([]byte(r.PostFormValue("csrf")), []byte(CSRFToken(r))) == 1
}
