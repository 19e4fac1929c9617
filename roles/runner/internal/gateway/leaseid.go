// This file converts lease IDs. They are text on the wire, but binary in SQL parameters, because PostgreSQL parses UUID
// text slowly.

package gateway

import "encoding/hex"

type leaseID = [16]byte

// validLease reports whether id is a UUID in text form, as the database generates.
func validLease(id string) bool {
	if len(id) != 36 {
		return false
	}
	for i, r := range []byte(id) {
		if dash := i == 8 || i == 13 || i == 18 || i == 23; dash != (r == '-') {
			return false
		}
		if r != '-' && !(r >= '0' && r <= '9' || r >= 'a' && r <= 'f') {
			return false
		}
	}
	return true
}

// parseLease converts an id that validLease has accepted.
func parseLease(text string) (id leaseID) {
	// The error is ignored, because validLease has checked the digits.
	_, _ = hex.Decode(id[:], []byte(text[:8]+text[9:13]+text[14:18]+text[19:23]+text[24:]))
	return id
}
