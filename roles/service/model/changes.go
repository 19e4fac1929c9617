// This file defines the search for the commits that have deleted or overwritten rows of a PostgreSQL.

package model

import (
	"fmt"
	"strings"
	"time"
)

// ChangesRequest selects the commits of a period, or else one commit. The host prints a [ChangeList] as JSON.
type ChangesRequest struct {
	Since  time.Time `json:"since,omitzero"`
	Until  time.Time `json:"until,omitzero"` // zero means now
	Table  string    `json:"table,omitempty"`
	Commit string    `json:"commit,omitempty"` // a position in the WAL, such as 0/4A062E8
}

// ChangeKind says what a commit has done to a table.
type ChangeKind string

// These are the kinds of changes.
const (
	RowsDeleted    ChangeKind = "deleted"
	RowsUpdated    ChangeKind = "updated"
	TableTruncated ChangeKind = "truncated"
	TableDropped   ChangeKind = "dropped"
	// TableRewritten is a table that has got new storage while others were created or dropped. ALTER TABLE and
	// VACUUM FULL do that, but it may also have been truncated.
	TableRewritten ChangeKind = "rewritten"
)

// TableChange is what one or several commits have done to a table.
type TableChange struct {
	Database string     `json:"database"`
	Table    string     `json:"table"` // "file 16432" if the host has never seen its name
	Kind     ChangeKind `json:"kind"`
	Rows     int64      `json:"rows,omitempty"`
}

// Transaction is one commit.
type Transaction struct {
	ID      string        `json:"id"`
	Time    time.Time     `json:"time"`
	Before  string        `json:"before"` // the id of the moment just before it
	Changes []TableChange `json:"changes"`
	// Partial is true if it may have changed more rows, because it began long before the period.
	Partial bool `json:"partial,omitempty"`
}

// RoutineCommits sums up many commits that have changed the same tables in the same way.
type RoutineCommits struct {
	Commits int           `json:"commits"`
	Changes []TableChange `json:"changes"`
}

// ChangeList answers a [ChangesRequest].
type ChangeList struct {
	// From and To enclose the part of the period that the WAL has.
	From    time.Time        `json:"from,omitzero"`
	To      time.Time        `json:"to,omitzero"`
	HasGap  bool             `json:"gap,omitempty"`
	Commits []Transaction    `json:"commits"`        // the largest first
	More    int              `json:"more,omitempty"` // the number of smaller ones that are left out
	Routine []RoutineCommits `json:"routine,omitempty"`
}

// DescribeChanges returns a text such as "deleted customers 1, orders 39; updated reviews 4". The changes are ordered
// by their kinds.
func DescribeChanges(changes []TableChange, withDatabase bool) string {
	var text strings.Builder
	for i, c := range changes {
		switch {
		case i == 0:
			text.WriteString(string(c.Kind) + " ")
		case c.Kind != changes[i-1].Kind:
			text.WriteString("; " + string(c.Kind) + " ")
		default:
			text.WriteString(", ")
		}
		if withDatabase {
			text.WriteString(c.Database + ":")
		}
		text.WriteString(c.Table)
		if c.Rows > 0 {
			fmt.Fprint(&text, " ", c.Rows)
		}
	}
	return text.String()
}
