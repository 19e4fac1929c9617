// This file defines how the coordination state identifies a certificate or a certificate authority.

package fsm

import (
	"encoding/hex"
	"fmt"
)

// CertificateID is a certificate's serial number, or a digest of an authority's public key.
type CertificateID [16]byte

// ParseCertificateID parses an id of 32 hexadecimal digits.
func ParseCertificateID(s string) (CertificateID, error) {
	b, err := hex.DecodeString(s)
	if err != nil || len(b) != len(CertificateID{}) {
		return CertificateID{}, fmt.Errorf("serial %q is not 32 hexadecimal digits", s)
	}
	return CertificateID(b), nil
}

func (id CertificateID) String() string { return hex.EncodeToString(id[:]) }

// IsZero reports whether the id is unset.
func (id CertificateID) IsZero() bool { return id == CertificateID{} }

// MarshalText returns the id in hexadecimal.
func (id CertificateID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText parses an id in hexadecimal.
func (id *CertificateID) UnmarshalText(b []byte) (err error) {
	*id, err = ParseCertificateID(string(b))
	return err
}
