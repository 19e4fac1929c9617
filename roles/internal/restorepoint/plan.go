// This file defines the plan of a restore, and the reasons for which there may be none.

package restorepoint

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

// Plan says what a restore takes.
type Plan struct {
	Source
	// Fallbacks has what is taken, in this order, if the snapshots or base backups before it are damaged.
	Fallbacks []Source
	// Descent is the newest place in the backups from which the restored data descends.
	Descent Origin
	// Unlogged is the dump that fills the tables which the WAL lacks. Its id is "" if they stay empty.
	Unlogged Point
}

// Source is a snapshot, or a base backup with the place at which its replay stops.
type Source struct {
	Point Point
	Stop  Stop
	// Loss says why the source lacks writes that were wanted, or may lack them. It is nil if it has all.
	Loss error
}

// Stop says where a replay ends. It takes the commits up to After, and then those up to Until while their time is not
// later than that of the moment.
type Stop struct {
	Moment       Moment
	After, Until Position
}

// ID returns the id under which the source can be named.
func (s Source) ID() string {
	if s.Point.Kind == WAL {
		return s.Stop.Moment.ID()
	}
	return s.Point.ShortID()
}

// Time returns the time up to which the source has all writes.
func (s Source) Time() time.Time {
	if s.Point.Kind == WAL {
		return s.Stop.Moment.Time
	}
	return s.Point.Time()
}

// Bytes returns the room that the download needs, as far as it is known.
func (s Source) Bytes() int64 { return s.Point.Bytes + int64(s.Stop.Until-s.Point.Span.Start) }

func (s Source) String() string { return describe(s.ID(), s.Time(), s.Point.Origin) }

// Warning says which writes are lost, or returns "".
func (s Source) Warning() string {
	switch {
	case s.Loss == nil:
		return ""
	case errors.As(s.Loss, new(uncertain)):
		return s.Loss.Error()
	}
	return fmt.Sprintf("the writes after %s are lost: %v", stamp(s.Time()), s.Loss)
}

// uncertain is the loss of a source that cannot be ordered against a snapshot.
type uncertain struct{ other Point }

func (u uncertain) Error() string {
	return fmt.Sprintf("the snapshot %s is dated after the end of the WAL, and may have later writes",
		Source{Point: u.other})
}

func describeAll(sources []Source, separator string) string {
	var texts []string
	for _, s := range sources {
		texts = append(texts, s.String())
	}
	return strings.Join(texts, separator)
}

var (
	// ErrNoSnapshot says that there is nothing to restore.
	ErrNoSnapshot = errors.New("the backup repository has no complete snapshot")
	// ErrUnknownSnapshot says that the catalogue lacks a snapshot that was named.
	ErrUnknownSnapshot = errors.New("the backup repository has no such snapshot")
	// ErrForked says that two copies of the fleet have both written since they parted, so that a person must choose.
	ErrForked = errors.New("the backup snapshots have diverged into more than one history, " +
		"which happens after a trial restore or when a lost server has run again")
)

// Doubted is the error for a newest snapshot that is restored only if it is named.
type Doubted struct {
	Snapshot Point
	Cause    error
}

func (d Doubted) Error() string { return d.Cause.Error() }
func (d Doubted) Unwrap() error { return d.Cause }

// Period is a time of which any moment can be restored. It is a stored format.
type Period struct {
	History string    `json:"history"` // the WAL stream
	From    time.Time `json:"from"`
	To      time.Time `json:"to"`
}

func (p Period) String() string { return stamp(p.From) + " to " + stamp(p.To) }

// Unreachable is the error for a moment that the catalogue does not have.
type Unreachable struct {
	Cause string
	// Periods and Nearest are what can be restored instead. Nearest has the snapshots on both sides of the moment.
	Periods []Period
	Nearest []Source
	// EndsAt is the time at which a WAL without a gap ends before the moment. It is zero for any other cause.
	EndsAt time.Time
}

func (u Unreachable) Error() string {
	text := u.Cause + ", and no moment can be restored"
	if len(u.Periods) > 0 {
		var periods []string
		for _, p := range u.Periods[max(0, len(u.Periods)-4):] {
			periods = append(periods, p.String())
		}
		text = u.Cause + "; these moments can be restored: " + strings.Join(periods, ", and ")
	}
	if len(u.Nearest) > 0 {
		text += "; the nearest snapshots are " + describeAll(u.Nearest, " and ")
	}
	return text
}

// Ambiguous is the error for a time that the server's clock may have shown more than once.
type Ambiguous struct {
	Candidates []Source // from old to new
}

func (a Ambiguous) Error() string {
	return "the server's clock was stepped, so that time is ambiguous; name one of these moments in its place, " +
		"of which the last is the newest: " + describeAll(a.Candidates, " or ")
}
