// This file defines the snapshots that are bases of a PostgreSQL's log; see package pglog. They are listed apart from
// the others, because none can be restored without that log, and the log's retention deletes them.

package restic

import (
	"fmt"
	"strings"
)

// Base says which log a snapshot is a base of. Its zero value marks an ordinary snapshot.
type Base struct {
	History string
	Start   uint64 // the position from which it needs the log
	Bytes   int64  // the size of the server's databases, or 0 for a journal
	// IsJournal is true if the log is the journal of a service's files.
	IsJournal bool
}

const baseFormat = "%s %x %d"

func (b Base) tag() string {
	name := logTag
	if b.IsJournal {
		name = journalTag
	}
	return name + "=" + strings.ReplaceAll(fmt.Sprintf(baseFormat, b.History, b.Start, b.Bytes), " ", ":")
}

func parseBase(name, value string) (b Base) {
	value, b.IsJournal = strings.ReplaceAll(value, ":", " "), name == journalTag
	if _, err := fmt.Sscanf(value, baseFormat, &b.History, &b.Start, &b.Bytes); err != nil {
		return Base{}
	}
	return b
}
