// Package model has what clients of the artifact store need: digests, and the documents of garbage collection.
package model

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"
	"time"
)

// Report is what one collection found and did.
type Report struct {
	DryRun    bool      `json:"dry_run"`
	At        time.Time `json:"at"`        // when the garbage collection began, by the artifact store's clock
	Blobs     int64     `json:"blobs"`     // the number of stored blobs
	Bytes     int64     `json:"bytes"`     // the total size of the stored blobs
	Garbage   int64     `json:"garbage"`   // unreferenced blobs that are older than the grace period
	Deleted   int64     `json:"deleted"`   // the garbage blobs that were deleted
	Reclaimed int64     `json:"reclaimed"` // the bytes that were freed, or that would be in a dry run
	Leftovers int       `json:"leftovers"` // Leftovers counts the removed items that interrupted operations had left in the artifact store.
}

// Digest names a blob by the SHA-256 of its bytes. In a database it is a bytea of 32 bytes.
type Digest [sha256.Size]byte

const digestPrefix = "sha256:"

// DigestOf is the digest of b.
func DigestOf(b []byte) Digest { return sha256.Sum256(b) }

// ParseDigest reads the text form, "sha256:" and 64 lower-case hexadecimal digits.
func ParseDigest(s string) (Digest, error) {
	digits, ok := strings.CutPrefix(s, digestPrefix)
	if !ok {
		return Digest{}, fmt.Errorf("digest %.80q must begin with %q", s, digestPrefix)
	}
	return ParseHex(digits)
}

// ParseHex reads what Hex writes.
func ParseHex(s string) (d Digest, err error) {
	if len(s) != hex.EncodedLen(len(d)) || s != strings.ToLower(s) {
		return Digest{}, fmt.Errorf("digest %.80q: expected %d lower-case hexadecimal digits", s, hex.EncodedLen(len(d)))
	}
	if _, err := hex.Decode(d[:], []byte(s)); err != nil {
		return Digest{}, fmt.Errorf("digest %.80q: %w", s, err)
	}
	return d, nil
}

// DigestFromBytes converts the 32 bytes that the database stores into a Digest.
func DigestFromBytes(b []byte) (Digest, error) {
	if len(b) != sha256.Size {
		return Digest{}, fmt.Errorf("a digest must have %d bytes, not %d", sha256.Size, len(b))
	}
	return Digest(b), nil
}

// String returns "sha256:" followed by the digest in hexadecimal.
func (d Digest) String() string { return digestPrefix + d.Hex() }

// Hex is the text form without "sha256:".
func (d Digest) Hex() string { return hex.EncodeToString(d[:]) }

// Bytes returns the 32 bytes that the database stores.
func (d Digest) Bytes() []byte { return d[:] }

// IsZero reports whether d is the zero digest.
func (d Digest) IsZero() bool { return d == Digest{} }

// Compare orders digests by their bytes, which is the order of the text form.
func (d Digest) Compare(other Digest) int { return bytes.Compare(d[:], other[:]) }

// MarshalText encodes d in the same form as String.
func (d Digest) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// UnmarshalText reads the text form.
func (d *Digest) UnmarshalText(b []byte) (err error) {
	*d, err = ParseDigest(string(b))
	return err
}

// Collection is the answer of GET and POST /v1/gc.
type Collection struct {
	APIVersion string    `json:"apiVersion"`
	Kind       string    `json:"kind"`
	Node       string    `json:"node,omitempty"`    // the daemon that ran the collection
	Finished   time.Time `json:"finished,omitzero"` // by the database's clock; zero for a dry run
	Last       *Report   `json:"last,omitempty"`    // the fleet's last completed collection; absent if there was none

	Retention *Retention `json:"retention,omitempty"` // set only in the response to GET
}

// Retention counts the old rows that were deleted from the database. A blob can be garbage-collected once no remaining row refers to it.
type Retention struct {
	Removed map[string]int64 `json:"removed"`             // rows so far, by table
	Passed  *time.Time       `json:"passed_at,omitempty"` // Passed is the database time at which the retention cleanup last ran out of rows to delete.
}

// CollectRequest is the body of POST /v1/gc.
type CollectRequest struct {
	DryRun bool `json:"dry_run"`
}
