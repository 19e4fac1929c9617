// Package token grants, signs and verifies the API's signed bearer tokens. A token is an EdDSA JWT for one cluster, and
// is valid for at most twelve hours. Nothing about it is stored.
package token

import (
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/fsm"
)

// The limits of tokens.
const (
	Issuer      = "forgeyard"
	MaxLifetime = 12 * time.Hour   // from iat to exp; enforced when granting and again when verifying
	MinLifetime = time.Minute      // a token with a shorter lifetime would expire within the allowed clock skew (Leeway)
	Leeway      = 30 * time.Second // how far the clocks of two machines may differ
	MaxSubject  = 64               // the maximum length of the subject, in characters
	MaxSize     = 4096             // the maximum size of a token, in bytes

	maxPermissions = 2560 // the maximum size in bytes of the permissions claim, so that the token stays within MaxSize
)

// These are the prefixes of the other kinds of bearer token. Secret scanners can look for them.
const (
	ServicePrefix = "fyt_" // tokens from forgeyard token create
	LoginPrefix   = "fyl_" // tokens from forgeyard login
)

// Claims is the payload of a token.
type Claims struct {
	jwt.RegisteredClaims
	Permissions []access.Permission `json:"perm"`
}

// Request asks for a token. KeyID names the public key whose private half will sign.
type Request struct {
	KeyID       string              `json:"kid"`
	Subject     string              `json:"subject"`
	Permissions []access.Permission `json:"permissions"`
	TTLSeconds  int64               `json:"ttl_seconds"`
}

// Grant holds the approved claims of a new token. Whoever has the private key creates the token by signing exactly these claims.
type Grant struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	KeyID      string `json:"kid"`
	Claims     Claims `json:"claims"`
}

// ErrUnknownSigner (FY-AUTH-008) means that this daemon would refuse a token signed with the requested key.
var ErrUnknownSigner = &access.Fault{
	Status: http.StatusUnprocessableEntity, Code: "FY-AUTH-008", Message: "this daemon does not hold the public key of that signing key",
	Hint: "put the .pub file that `forgeyard token keygen` wrote where api.tokens.keys points, on every daemon",
}

// Check returns an error if the request is invalid.
func (r Request) Check() error { return r.CheckWith(nil) }

// CheckWith is like Check, but also accepts the given custom permissions, which the daemon's modules define.
func (r Request) CheckWith(custom []access.Permission) error {
	choices := access.PermissionNames()
	for _, p := range custom {
		choices += ", " + string(p)
	}
	switch {
	case !validSubject(r.Subject):
		return access.ErrBadRequest.Because("the subject must have 1 to %d characters, using only letters, digits, '.', '_', '-' and '@'", MaxSubject)
	case len(r.Permissions) == 0:
		return access.ErrBadRequest.Because("a token needs at least one permission; choose from %s", choices)
	// Compare the lifetime in seconds, because converting it to a time.Duration could overflow.
	case r.TTLSeconds > int64(MaxLifetime/time.Second) || r.TTLSeconds < int64(MinLifetime/time.Second):
		return access.ErrBadRequest.Because("the lifetime must be between %s and %s", MinLifetime, MaxLifetime)
	}
	size := 0
	for i, p := range r.Permissions {
		if err := p.Check(custom); err != nil {
			return access.ErrBadRequest.Because("%v", err)
		}
		if size += len(p) + len(`"",`); size > maxPermissions {
			return access.ErrBadRequest.Because("the permissions do not fit into a token; use prefixes such as shop/*")
		}
		if slices.Contains(r.Permissions[:i], p) {
			return access.ErrBadRequest.Because("permission %s is listed twice", p)
		}
	}
	return nil
}

// Claims returns the JWT claims for a request. The request must have passed Check.
func (r Request) Claims(c fsm.ClusterID, now time.Time) Claims {
	now = now.Truncate(time.Second)
	return Claims{
		RegisteredClaims: jwt.RegisteredClaims{
			Issuer: Issuer, Subject: r.Subject, Audience: jwt.ClaimStrings{c.String()}, ID: ulid.Make().String(),
			IssuedAt: jwt.NewNumericDate(now), NotBefore: jwt.NewNumericDate(now),
			ExpiresAt: jwt.NewNumericDate(now.Add(time.Duration(r.TTLSeconds) * time.Second)),
		},
		Permissions: r.Permissions,
	}
}

func validSubject(s string) bool {
	return s != "" && len(s) <= MaxSubject && !strings.ContainsFunc(s, func(r rune) bool {
		return (r < '0' || r > '9') && (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && !strings.ContainsRune("._-@", r)
	})
}
