// This file verifies tokens. Each refusal has its own error, and no error contains the token.

package token

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/fsm"
)

const renew = "get a new one on a daemon's machine: forgeyard token issue"

// These errors are the reasons for refusing a token. All of them have HTTP status 401.
var (
	ErrMalformed = &access.Fault{
		Status: http.StatusUnauthorized, Code: "FY-AUTH-002", Message: "the token is malformed, or not signed by EdDSA with a known key", Hint: renew,
	}
	ErrUnknownKey = &access.Fault{
		Status: http.StatusUnauthorized, Code: "FY-AUTH-003", Message: "the token is signed with a key that this daemon does not trust",
		Hint: "put the key's .pub file where api.tokens.keys points, on every daemon",
	}
	ErrOtherCluster = &access.Fault{
		Status: http.StatusUnauthorized, Code: "FY-AUTH-004", Message: "the token is for another cluster", Hint: "check --endpoint, and which token is used",
	}
	ErrTime = &access.Fault{Status: http.StatusUnauthorized, Code: "FY-AUTH-005", Message: "the token has expired or is not valid yet", Hint: renew +
		"; when it is new, check the clocks of both machines"}
)

// Verifier verifies tokens for one cluster. It is safe for concurrent use.
type Verifier struct {
	keys   *Keys
	parser *jwt.Parser
	clock  func() time.Time
}

// NewVerifier returns a Verifier that accepts tokens for cluster c that are signed with one of the keys.
func NewVerifier(c fsm.ClusterID, keys *Keys, now func() time.Time) *Verifier {
	return &Verifier{keys: keys, clock: now, parser: jwt.NewParser(
		jwt.WithValidMethods([]string{jwt.SigningMethodEdDSA.Alg()}), // Checked before the key is used, so that a token cannot choose the algorithm.
		jwt.WithIssuer(Issuer), jwt.WithAllAudiences(c.String()), jwt.WithLeeway(Leeway), jwt.WithTimeFunc(now),
		jwt.WithExpirationRequired(), jwt.WithNotBeforeRequired(), jwt.WithIssuedAt(), jwt.WithStrictDecoding(),
	)}
}

// Verify returns the caller that a token authenticates. Its errors are *access.Fault.
func (v *Verifier) Verify(text string) (access.Caller, error) {
	if len(text) > MaxSize {
		return access.Caller{}, ErrMalformed.Because("the token is larger than %d bytes", MaxSize)
	}
	// The base64 decoder ignores line breaks, so reject them. Otherwise many different strings would be accepted as the same token.
	if strings.ContainsAny(text, "\r\n") {
		return access.Caller{}, ErrMalformed
	}
	var c Claims
	if _, err := v.parser.ParseWithClaims(text, &c, v.key); err != nil {
		return access.Caller{}, v.reason(err, c)
	}
	if err := checkClaims(c); err != nil {
		return access.Caller{}, err
	}
	return access.NewCaller(access.ByToken, c.Subject, c.ID, c.Permissions...), nil
}

// key returns the public key that the token's kid header refers to. It rejects a token with critical extensions (the crit header), because this build
// supports none.
func (v *Verifier) key(t *jwt.Token) (any, error) {
	if _, critical := t.Header["crit"]; critical {
		return nil, ErrMalformed.Because("the token requires a JWT extension that this daemon does not support")
	}
	id, ok := t.Header["kid"].(string)
	if !ok || id == "" {
		return nil, ErrMalformed.Because("the token has no key id")
	}
	key, ok := v.keys.Find(id)
	if !ok {
		return nil, ErrUnknownKey
	}
	return key, nil
}

// checkClaims makes the checks that the library omits. The token must have exactly one audience, a
// subject and an id. Its lifetime must not exceed the longest that this Forgeyard version issues.
func checkClaims(c Claims) error {
	switch {
	case len(c.Audience) != 1:
		return ErrOtherCluster.Because("the token is for %d clusters; it must be for one", len(c.Audience))
	case !validSubject(c.Subject) || c.ID == "" || len(c.ID) > MaxSubject || c.IssuedAt == nil:
		return ErrMalformed.Because("the token lacks a subject, an id or an issue time")
	case c.ExpiresAt.Sub(c.IssuedAt.Time) > MaxLifetime:
		return ErrTime.Because("the token's lifetime exceeds %s", MaxLifetime)
	}
	return nil
}

// reason converts an error of the JWT library to one of this package's errors. The message quotes the token's claims only if the signature was valid.
func (v *Verifier) reason(err error, c Claims) error {
	var own *access.Fault
	switch {
	case errors.As(err, &own):
		return own
	case errors.Is(err, jwt.ErrTokenInvalidAudience):
		return ErrOtherCluster
	case errors.Is(err, jwt.ErrTokenExpired):
		return ErrTime.Because("the token expired %s ago", v.ago(c.ExpiresAt))
	case errors.Is(err, jwt.ErrTokenNotValidYet), errors.Is(err, jwt.ErrTokenUsedBeforeIssued):
		return ErrTime.Because("the token is not valid yet")
	case errors.Is(err, jwt.ErrTokenInvalidClaims):
		return ErrMalformed.Because("the token lacks a required claim, or comes from another issuer")
	}
	return ErrMalformed
}

func (v *Verifier) ago(t *jwt.NumericDate) string {
	return fmt.Sprint(v.clock().Sub(t.Time).Round(time.Second))
}
