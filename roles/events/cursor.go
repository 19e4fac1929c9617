// This file defines Cursor, which is a reader's position in the outbox and is opaque to clients.

package events

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
)

// Cursor identifies the last event that a reader has seen. It contains a PostgreSQL transaction ID, so it becomes invalid
// when the database is restored or a standby is promoted. A reader with an invalid cursor receives a "resync" event.
type Cursor struct {
	System   int64 // the server's system identifier
	Timeline int32
	XID      uint64
	Seq      int64
}

const cursorVersion, cursorSize = 1, 1 + 8 + 4 + 8 + 8

// ErrCursor is returned for a malformed cursor.
var ErrCursor = errors.New("the cursor is malformed")

// String encodes the cursor for clients, using only letters, digits, '-' and '_'.
func (c Cursor) String() string {
	b := make([]byte, 0, cursorSize)
	b = append(b, cursorVersion)
	b = binary.BigEndian.AppendUint64(b, uint64(c.System))
	b = binary.BigEndian.AppendUint32(b, uint32(c.Timeline))
	b = binary.BigEndian.AppendUint64(b, c.XID)
	b = binary.BigEndian.AppendUint64(b, uint64(c.Seq))
	return base64.RawURLEncoding.EncodeToString(b)
}

// ParseCursor parses the result of Cursor.String. It returns ErrCursor for any other text.
func ParseCursor(s string) (Cursor, error) {
	if len(s) != base64.RawURLEncoding.EncodedLen(cursorSize) {
		return Cursor{}, fmt.Errorf("%w: %d characters", ErrCursor, len(s))
	}
	b, err := base64.RawURLEncoding.Strict().DecodeString(s)
	if err != nil || len(b) != cursorSize || b[0] != cursorVersion { // Check the decoded length too, because the decoder ignores newlines.
		return Cursor{}, ErrCursor
	}
	c := Cursor{
		System: int64(binary.BigEndian.Uint64(b[1:])), Timeline: int32(binary.BigEndian.Uint32(b[9:])),
		XID: binary.BigEndian.Uint64(b[13:]), Seq: int64(binary.BigEndian.Uint64(b[21:])),
	}
	if c.XID > math.MaxInt64 || c.Seq < 0 {
		return Cursor{}, ErrCursor
	}
	return c, nil
}

// before reports whether c precedes o. Both cursors must come from the same history of the database.
func (c Cursor) before(o Cursor) bool {
	return c.XID < o.XID || c.XID == o.XID && c.Seq < o.Seq
}

// follows reports whether the cursors c and o come from the same PostgreSQL system and timeline. If
// so, there was no restore or failover between them.
func (c Cursor) follows(o Cursor) bool { return c.System == o.System && c.Timeline == o.Timeline }
