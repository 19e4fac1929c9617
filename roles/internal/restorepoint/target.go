// This file defines what a restore is asked for, and the ids of moments.

package restorepoint

import (
	"fmt"
	"regexp"
	"strconv"
	"time"
)

// Moment is a state of a database that its WAL can restore. Its id is accepted wherever that of a snapshot is.
type Moment struct {
	Time time.Time
	// History and Position name an exact place in a WAL stream. Without them, the moment has the commits up to Time.
	History  string
	Position uint64
}

const momentLayout = "20060102T150405.999999Z"

var momentID = regexp.MustCompile(`^(\d{8}T\d{6}(?:\.\d{1,6})?Z)(?:-([a-z0-9]{1,16})-([0-9a-f]{1,16}))?$`)

// ID returns the moment's id, such as 20270105T143920Z or 20270105T143920.25Z-k3x7qa2m-1a2b3c4. It is a stored format.
func (m Moment) ID() string {
	id := m.Time.UTC().Format(momentLayout)
	if m.History != "" {
		id += fmt.Sprintf("-%s-%x", m.History, m.Position)
	}
	return id
}

// ParseMoment reads the id of a moment. It returns false for any other text, such as the id of a snapshot.
func ParseMoment(id string) (m Moment, ok bool) {
	parts := momentID.FindStringSubmatch(id)
	if parts == nil {
		return m, false
	}
	at, err := time.Parse(momentLayout, parts[1])
	position, _ := strconv.ParseUint(parts[3], 16, 64) // It is 0 for a moment without one.
	return Moment{at, parts[2], position}, err == nil
}

// Want says which kind of target a restore has.
type Want int

// These are the kinds of targets.
const (
	WantNewest Want = iota
	WantLastBackup
	WantTime
	WantBeforeMigration
	WantPosition
	WantSnapshot
)

// Target says which data is wanted. The zero value is [Newest].
type Target struct {
	Want     Want
	Moment   Moment // for a time, a migration or a position
	Snapshot string
}

// Newest asks for every write that the repository has, because the data is lost.
func Newest() Target { return Target{} }

// LastBackup asks for the newest complete snapshot. It serves a host that still has its data, to which [Newest] would
// only bring back the present state.
func LastBackup() Target { return Target{Want: WantLastBackup} }

// At asks for the data as it was at a time.
func At(t time.Time) Target { return Target{Want: WantTime, Moment: Moment{Time: t}} }

// BeforeMigration asks for the newest data that lacks a migration which began at a time.
func BeforeMigration(began time.Time) Target {
	return Target{Want: WantBeforeMigration, Moment: Moment{Time: began}}
}

// Named asks for the snapshot or the moment with an id, which must not be empty.
func Named(id string) Target {
	m, isMoment := ParseMoment(id)
	switch {
	case !isMoment:
		return Target{Want: WantSnapshot, Snapshot: id}
	case m.History == "":
		return At(m.Time)
	}
	return Target{Want: WantPosition, Moment: m}
}

// IsNamed reports whether the user has chosen the data.
func (t Target) IsNamed() bool { return t.Want != WantNewest && t.Want != WantLastBackup }

// IsMoment reports whether the target is a time or a position.
func (t Target) IsMoment() bool { return t.Want == WantTime || t.Want == WantPosition }
