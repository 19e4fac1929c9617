// Package pglog keeps the write-ahead log of a PostgreSQL server in a bucket, so that any moment can be restored.
//
// A [History] is the log of one server from one position on. A [Receiver] streams it, and advances a replication slot
// only as far as the [Store] has the log. So the server is the only spool. [Server.TakeBase] frames a copy
// of the server's files, which the caller stores. A [Shipper] does both for as long as a server runs. A [Catalogue]
// lists the moments that the store has, and [Plan.Replay] gives the pieces of one to PostgreSQL, which replays them.
//
// The names in the store are a stored format: HISTORY/KIND/END-START-TIME-TIMELINE. Positions have 16 hexadecimal
// digits, and times are in UTC. Each object is compressed with zstd and encrypted with age. These are the kinds:
//
//	log        the log from START to END. All that was acknowledged by TIME lies before END. An empty piece only
//	           states that.
//	bases      the backup_label of a base. The base needs the log from START, and is consistent at END, which the
//	           server has reached at TIME.
//	timelines  the history file of a timeline that begins at START, which equals END. The objects of earlier timelines
//	           that end after it are void.
//
// The journal of a service's files is stored in the same way; see journal.go.
//
// The folder "switches" beside the histories has a [Switch] for each recent restore (from feature version 14).
//
// No object is ever replaced by other content. Pieces may overlap, because an upload can arrive after it was given up,
// or from a receiver that has been replaced.
package pglog

import (
	"crypto/rand"
	"errors"
	"fmt"
	"strings"

	"filippo.io/age"
	"github.com/jackc/pglogrepl"
)

// Position is an offset in a server's log.
type Position = pglogrepl.LSN

// History identifies a log. A server that has been restored, or whose log has a gap, begins a new one.
// It is a stored format.
type History struct {
	ID          string   `json:"id"`
	Key         string   `json:"key"`      // the age identity that opens its objects
	System      string   `json:"system"`   // the server's system identifier
	Timeline    int32    `json:"timeline"` // the first one
	SegmentSize Position `json:"segment_size"`
	Start       Position `json:"start"` // the position of its first byte
	// IsJournal is true for the journal of files, which has only an id and a key (from feature version 14).
	IsJournal bool `json:"journal,omitempty"`
}

func newHistory() (History, error) {
	//lint:ignore SA1019 the manual decrypts with Debian's age, which has no hybrid keys
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		return History{}, err
	}
	return History{ID: strings.ToLower(rand.Text()[:8]), Key: identity.String()}, nil
}

// IsValid reports whether a history that was read from a file has a size of segments that PostgreSQL allows.
func (h History) IsValid() bool { return h.SegmentSize >= 1<<20 && h.SegmentSize <= 1<<30 }

// segmentOf returns the start of the log's file that has a position.
func (h History) segmentOf(p Position) Position { return p - p%h.SegmentSize }

// segmentName returns PostgreSQL's name for the file that has a position.
func (h History) segmentName(timeline int32, p Position) string {
	return fmt.Sprintf("%08X%08X%08X", timeline, uint32(p>>32), uint32(p)/uint32(h.SegmentSize))
}

var (
	// ErrBroken says that a history cannot be continued. The log must begin again from a new base.
	ErrBroken = errors.New("the continuous backup must begin again from a new base backup")
	// ErrDamaged says that a stored object is missing or unreadable, so that a retry cannot help.
	ErrDamaged = errors.New("the stored log is damaged")
)
