// This file defines service tokens, and the cutoffs that revoke credentials issued before a given time. Feature version
// 3 added both. They are replicated by Raft so that every daemon can check credentials while PostgreSQL is unavailable.

package fsm

import (
	"errors"
	"slices"
)

// These are the kinds of command that feature version 3 added.
const (
	KindAddServiceToken    CommandKind = 17
	KindRemoveServiceToken CommandKind = 18
	KindSetCutoff          CommandKind = 19
)

// These are the limits of the state that feature version 3 added.
const (
	MaxServiceTokens = 256  // the maximum number of unexpired service tokens
	MaxPermissions   = 768  // the maximum length of a service token's permissions, in bytes
	MaxCutoffs       = 1024 // the maximum number of unexpired [Cutoff] entries
)

// CredentialID is the first half of a secret's SHA-256 hash. It identifies the secret without revealing it.
type CredentialID [16]byte

func (id CredentialID) String() string { return CertificateID(id).String() }

// MarshalText returns the id in hexadecimal.
func (id CredentialID) MarshalText() ([]byte, error) { return CertificateID(id).MarshalText() }

// UnmarshalText parses an id in hexadecimal.
func (id *CredentialID) UnmarshalText(b []byte) error { return (*CertificateID)(id).UnmarshalText(b) }

// ServiceToken holds what is needed to verify one long-lived bearer token.
type ServiceToken struct {
	ID          CredentialID `json:"id" cbor:"1,keyasint"`          // a hash of the token's text
	Name        string       `json:"name" cbor:"2,keyasint"`        // at most MaxName bytes; several tokens may share it
	Permissions string       `json:"permissions" cbor:"3,keyasint"` // separated by spaces
	By          string       `json:"by" cbor:"4,keyasint"`          // who created it; at most MaxBy bytes
	Since       UnixMilli    `json:"since_ms" cbor:"5,keyasint"`
	Expires     UnixMilli    `json:"expires_ms" cbor:"6,keyasint"`
}

// Cutoff revokes all signed credentials that have the given ID and were issued at or before the time `Through`.
// A cutoff is needed because the cluster does not store signed credentials, and so cannot simply delete them.
type Cutoff struct {
	ID      CredentialID `json:"id" cbor:"1,keyasint"`
	Through UnixMilli    `json:"through_ms" cbor:"2,keyasint"`
	// Expires is when this entry can be dropped, because all the credentials that it revokes have expired by then.
	Expires UnixMilli `json:"expires_ms" cbor:"3,keyasint"`
}

// AddServiceToken makes a token valid. If the list is full, tokens that expired before Token.Since are removed first.
type AddServiceToken struct {
	Token ServiceToken `cbor:"1,keyasint"`
}

// RemoveServiceToken revokes a token.
type RemoveServiceToken struct {
	ID CredentialID `cbor:"1,keyasint"`
}

// SetCutoff revokes the credentials that were issued up to a given time. It adds a [Cutoff], or moves an existing one
// to a later time. If the list is full, cutoffs that expired before Now are removed first.
type SetCutoff struct {
	Cutoff Cutoff    `cbor:"1,keyasint"`
	Now    UnixMilli `cbor:"2,keyasint"`
}

// Kind implements [Command], as do the following methods.
func (AddServiceToken) Kind() CommandKind    { return KindAddServiceToken }
func (RemoveServiceToken) Kind() CommandKind { return KindRemoveServiceToken }
func (SetCutoff) Kind() CommandKind          { return KindSetCutoff }

// ServiceToken returns the token with the given id. The caller must check whether it has expired.
func (v View) ServiceToken(id CredentialID) (ServiceToken, bool) {
	if i, ok := slices.BinarySearchFunc(v.ServiceTokens, ServiceToken{ID: id}, compareServiceTokens); ok {
		return v.ServiceTokens[i], true
	}
	return ServiceToken{}, false
}

// CutOff reports whether a credential with the given id and issue time has been revoked.
func (v View) CutOff(id CredentialID, issued UnixMilli) bool {
	i, ok := slices.BinarySearchFunc(v.Cutoffs, Cutoff{ID: id}, compareCutoffs)
	return ok && issued <= v.Cutoffs[i].Through
}

func compareServiceTokens(x, y ServiceToken) int { return slices.Compare(x.ID[:], y.ID[:]) }

func compareCutoffs(x, y Cutoff) int { return slices.Compare(x.ID[:], y.ID[:]) }

func (t ServiceToken) check() error {
	if t.Name == "" || t.Permissions == "" || t.Expires <= t.Since {
		return errors.New("a service token must have a name, permissions and a lifetime")
	}
	return errors.Join(checkIDs(t.ID != CredentialID{}), checkLabel("token name", t.Name, MaxName),
		checkLabel("permissions", t.Permissions, MaxPermissions), checkLabel("operator name", t.By, MaxBy))
}

func (c Cutoff) check() error {
	if c.Expires == 0 {
		return errors.New("a session cutoff must have an expiry time")
	}
	return checkIDs(c.ID != CredentialID{})
}

func (c AddServiceToken) check() error    { return c.Token.check() }
func (c RemoveServiceToken) check() error { return checkIDs(c.ID != CredentialID{}) }
func (c SetCutoff) check() error          { return c.Cutoff.check() }

func (c AddServiceToken) apply(b *body, _ entry) (Result, *Rejection) {
	// Remove expired entries only when the list is full, so that a proposer with a wrong clock rarely drops a valid
	// entry.
	if len(b.ServiceTokens) >= MaxServiceTokens {
		b.ServiceTokens = slices.DeleteFunc(b.ServiceTokens, func(old ServiceToken) bool { return old.Expires < c.Token.Since })
	}
	i, known := slices.BinarySearchFunc(b.ServiceTokens, c.Token, compareServiceTokens)
	switch {
	case known:
		return Result{NoOp: true}, nil
	case len(b.ServiceTokens) >= MaxServiceTokens:
		return Result{}, reject(RejectBound, "the cluster has its maximum of %d service tokens", MaxServiceTokens)
	}
	b.ServiceTokens = slices.Insert(b.ServiceTokens, i, c.Token)
	return Result{}, nil
}

func (c RemoveServiceToken) apply(b *body, _ entry) (Result, *Rejection) {
	i, known := slices.BinarySearchFunc(b.ServiceTokens, ServiceToken{ID: c.ID}, compareServiceTokens)
	if known {
		b.ServiceTokens = slices.Delete(b.ServiceTokens, i, i+1)
	}
	return Result{NoOp: !known}, nil
}

func (c SetCutoff) apply(b *body, _ entry) (Result, *Rejection) {
	if i, known := slices.BinarySearchFunc(b.Cutoffs, c.Cutoff, compareCutoffs); known {
		old := &b.Cutoffs[i]
		old.Through, old.Expires = max(old.Through, c.Cutoff.Through), max(old.Expires, c.Cutoff.Expires)
		return Result{}, nil
	}
	if len(b.Cutoffs) >= MaxCutoffs {
		b.Cutoffs = slices.DeleteFunc(b.Cutoffs, func(old Cutoff) bool { return old.Expires < c.Now })
	}
	if len(b.Cutoffs) >= MaxCutoffs {
		return Result{}, reject(RejectBound, "the cluster has its maximum of %d revoked sessions", MaxCutoffs)
	}
	i, _ := slices.BinarySearchFunc(b.Cutoffs, c.Cutoff, compareCutoffs)
	b.Cutoffs = slices.Insert(b.Cutoffs, i, c.Cutoff)
	return Result{}, nil
}

// checkFeature3 checks the invariants of the fields that feature version 3 added.
func (b *body) checkFeature3() (err error) {
	switch {
	case b.Feature < Feature3 && len(b.ServiceTokens)+len(b.Cutoffs) > 0:
		return errors.New("the coordination state has fields of a feature version that is not active")
	case len(b.ServiceTokens) > MaxServiceTokens || !strictlySorted(b.ServiceTokens, compareServiceTokens),
		len(b.Cutoffs) > MaxCutoffs || !strictlySorted(b.Cutoffs, compareCutoffs):
		return errors.New("the list of service tokens or of session cutoffs is too long or not sorted")
	}
	for _, t := range b.ServiceTokens {
		err = errors.Join(err, t.check())
	}
	for _, c := range b.Cutoffs {
		err = errors.Join(err, c.check())
	}
	return err
}
