// This file identifies callers by bearer token or client certificate, or as local processes on an open loopback
// listener.

package server

import (
	"context"
	"encoding/hex"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/access/token"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// Access configures how callers on the API's listener authenticate. If it has no identity, no token verifier and no
// logins, every local process is trusted with everything.
type Access struct {
	Identity      *pki.Identity   // Identity enables TLS and its cluster's admin certificates. Nil means plain HTTP.
	Tokens        *token.Verifier // If Tokens is nil, no signed token is accepted.
	Hosts         []string        // names of this machine besides its addresses
	PublicMetrics bool            // serve /metrics without authentication
	Public        PublicName

	ServiceTokens Bearer // If ServiceTokens is nil, no service token is accepted.
	Logins        Bearer // Logins is nil unless users sign in at an identity provider.
}

// Bearer verifies one kind of bearer token.
type Bearer func(ctx context.Context, text string) (access.Caller, error)

// These errors reject a caller, with 401 if it is not authenticated, and with 403 if it lacks permission.
var (
	errUnknown = &access.Fault{
		Status: http.StatusUnauthorized, Code: "FY-AUTH-001", Message: "the request has no credentials",
		Hint: "give a token with --token-file or FORGEYARD_TOKEN, or an admin certificate with --cert and --cert-key",
	}
	errDenied = access.ErrDenied
	errHolder = &access.Fault{
		Status: http.StatusForbidden, Code: "FY-AUTH-007", Message: "the API does not accept certificates of this kind",
		Hint: "people use a certificate of kind admin or a token; nodes and agents have their own ports",
	}
)

func (a Access) open() bool { return a.Identity == nil && a.Tokens == nil && a.Logins == nil }

// identify authenticates a request. A token takes precedence over the connection's certificate, because it is specific
// to the request. If the token is rejected, there is no fallback to the certificate. The error is an *access.Fault.
func (a Access) identify(r *http.Request, now time.Time) (access.Caller, error) {
	header := r.Header["Authorization"]
	scheme, text, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	switch bearer := len(header) == 1 && strings.EqualFold(scheme, "Bearer"); {
	// A listener that needs no authentication verifies tokens too, so that users can test them.
	case bearer && a.ServiceTokens != nil && strings.HasPrefix(text, token.ServicePrefix):
		return a.ServiceTokens(r.Context(), text)
	case bearer && a.Logins != nil && strings.HasPrefix(text, token.LoginPrefix):
		return a.Logins(r.Context(), text)
	case a.open() && !isForwarded(r):
		return access.NewCaller(access.ByLoopback, "", "", access.Permissions()...), nil
	case len(header) > 0:
		return a.byToken(header)
	case r.TLS != nil && len(r.TLS.PeerCertificates) > 0 && !isForwarded(r):
		return a.byCertificate(r, now)
	case a.Logins != nil:
		return access.Caller{}, errUnknown.Hinted("sign in with: forgeyard login; or %s", errUnknown.Hint)
	}
	return access.Caller{}, errUnknown
}

func (a Access) byToken(header []string) (access.Caller, error) {
	scheme, text, _ := strings.Cut(header[0], " ")
	switch {
	case a.Tokens == nil:
		return access.Caller{}, errUnknown.Because("this daemon accepts no signed tokens: api.tokens.keys is not set")
	case len(header) != 1 || !strings.EqualFold(scheme, "Bearer") || text == "":
		return access.Caller{}, token.ErrMalformed.Because("the Authorization header must contain exactly one bearer token")
	}
	return a.Tokens.Verify(text)
}

func (a Access) byCertificate(r *http.Request, now time.Time) (access.Caller, error) {
	chain := r.TLS.PeerCertificates
	subject, err := a.Identity.VerifyClient(chain, now)
	if err != nil {
		var why *pki.Error
		if !errors.As(err, &why) {
			return access.Caller{}, errUnknown
		}
		return access.Caller{}, &access.Fault{Status: http.StatusUnauthorized, Code: why.Code, Message: why.Message, Hint: why.Hint}
	}
	if subject.Kind != pki.KindAdmin {
		return access.Caller{}, errHolder.Because("the API does not accept a certificate of kind %s", subject.Kind)
	}
	print := pki.Fingerprint(chain[0])
	return access.NewCaller(access.ByCertificate, subject.ID, hex.EncodeToString(print[:]), access.Permissions()...), nil
}
