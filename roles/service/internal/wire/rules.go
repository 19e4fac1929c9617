// This file defines the messages that send an environment's access rule and maintenance settings to a host.

package wire

import (
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"time"
)

// rulesDigest is the value of Fetch.Digest that asks for an environment's Rules instead of a file.
const rulesDigest = "rules:"

// FetchRules asks for the access and maintenance rules of an environment that is assigned to this host.
func FetchRules(environment string) Fetch {
	return Fetch{Environment: environment, Digest: rulesDigest}
}

// AsksForRules reports whether f asks for an environment's Rules, which are sent as JSON.
func (f Fetch) AsksForRules() bool { return f.Digest == rulesDigest }

// Rules says which requests reach an environment. The zero value admits all.
type Rules struct {
	Digest      string       `json:"digest,omitempty"`
	Access      *Access      `json:"access,omitempty"`
	Maintenance *Maintenance `json:"maintenance,omitempty"`
	// Unknown means that the host has not fetched the environment's rules yet, and so refuses all visitors. Only a host sets it.
	Unknown bool `json:"unknown,omitempty"`
}

// Access is a site's access rule. It admits visitors who know the password, or who connect from one of the listed addresses.
type Access struct {
	Addresses []string  `json:"addresses,omitempty"`
	User      string    `json:"user,omitempty"`     // if empty, any user name is accepted
	Password  *Verifier `json:"password,omitempty"` // if nil, no password is required
	Origins   []string  `json:"origins,omitempty"`  // the sites whose CORS preflight requests the proxy answers without a password
}

// Maintenance configures the maintenance page. All visitors get status 503, except those that come from one of Addresses.
type Maintenance struct {
	Addresses  []string      `json:"addresses,omitempty"`
	RetryAfter time.Duration `json:"retry_after"`
	Page       string        `json:"page,omitempty"`
}

// Verifier is a salted PBKDF2-SHA256 hash of a password. The zero value matches no password.
type Verifier struct {
	Salt       string `json:"salt,omitempty"`
	Iterations int    `json:"iterations,omitempty"`
	Hash       []byte `json:"hash,omitempty"`
}

// NewVerifier returns a verifier of the password, or the zero value if that is empty.
func NewVerifier(password string) (v Verifier, err error) {
	if password == "" {
		return v, nil
	}
	v = Verifier{Salt: rand.Text(), Iterations: 100_000}
	v.Hash, err = pbkdf2.Key(sha256.New, password, []byte(v.Salt), v.Iterations, sha256.Size)
	return v, err
}

// Matches reports whether the password is the right one. It is slow on purpose.
func (v Verifier) Matches(password string) bool {
	hash, err := pbkdf2.Key(sha256.New, password, []byte(v.Salt), v.Iterations, sha256.Size)
	return err == nil && subtle.ConstantTimeCompare(hash, v.Hash) == 1
}

// Leaves reports whether the order tells the host to stop running the environment. Checking o.Leave is not enough,
// because an order that was stored at feature version 12 or below has it together with Rules.
func (o Order) Leaves() bool { return o.Leave && o.Rules == "" }
