// Snapshots, their tags and their order.

package restic

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The tags of snapshots. The package's comment explains them.
const (
	completeTag = "forgeyard"
	partialTag  = "forgeyard-partial"
	dumpTag     = "dump"
	extraTag    = "extra"
	moveTag     = "move"
	versionTag  = "version"
	fleetTag    = "fleet"
	sequenceTag = "sequence"
)

// Origin says which fleet takes a snapshot, and gives the snapshot a place in a sequence that no clock decides. It is zero
// before feature version 7.
type Origin struct {
	Fleet      string `json:"fleet"`
	Generation uint64 `json:"generation"` // rises when the fleet's database is restored
	Number     uint64 `json:"number"`     // rises within a generation
}

// Owns reports whether a snapshot is this fleet's. Snapshots of earlier releases name no fleet, and count as its own. A
// snapshot of a later generation belongs to a restored copy of the fleet.
func (o Origin) Owns(s Snapshot) bool {
	return s.Origin.Fleet == "" || s.Origin.Fleet == o.Fleet && s.Origin.Generation <= o.Generation
}

// Snapshot is one backup in a repository.
type Snapshot struct {
	ID      string // at least its first eight digits
	Time    time.Time
	Origin  Origin
	Version string
	Dump    bool
	// Extra says that the caller who asked for the snapshot may not delete any. Retention counts such snapshots separately, so
	// that they push no others out.
	Extra bool
	Bytes int64 // of its files; 0: unknown
	// Move is above 0 for the snapshot of a move, which the fleet does not record. It is the size of the move's first copy.
	Move int64
}

// ShortID returns the id as restic prints it.
func (s Snapshot) ShortID() string { return s.ID[:min(len(s.ID), 8)] }

// Is reports whether a short or a full id names the snapshot.
func (s Snapshot) Is(id string) bool {
	return id != "" && (strings.HasPrefix(s.ID, id) || strings.HasPrefix(id, s.ID))
}

// newestFirst orders the snapshots of one fleet. The time decides only among those of earlier releases.
func newestFirst(a, b Snapshot) int {
	return cmp.Or(cmp.Compare(b.Origin.Generation, a.Origin.Generation), cmp.Compare(b.Origin.Number, a.Origin.Number), b.Time.Compare(a.Time))
}

// Listing is what a repository holds under one name, in no particular order.
type Listing struct {
	Complete, Partial []Snapshot
	Unreadable        string // what restic said about a snapshot that it could not read, which may have any name
}

// Find returns the complete snapshot with an id.
func (l Listing) Find(id string) (Snapshot, bool) {
	if i := slices.IndexFunc(l.Complete, func(s Snapshot) bool { return s.Is(id) }); i >= 0 {
		return l.Complete[i], true
	}
	return Snapshot{}, false
}

// own returns this fleet's snapshots, newest first.
func (o Origin) own(all []Snapshot) []Snapshot {
	own := slices.DeleteFunc(slices.Clone(all), func(s Snapshot) bool { return !o.Owns(s) })
	slices.SortFunc(own, newestFirst)
	return own
}

func (c Contents) tags(o Origin) string {
	tags := []string{completeTag, versionTag + "=" + c.Version}
	if c.Partial {
		tags[0] = partialTag
	} else if c.Dump {
		tags = append(tags, dumpTag)
	}
	if o.Fleet != "" {
		tags = append(tags, fleetTag+"="+o.Fleet, fmt.Sprintf("%s=%d.%d", sequenceTag, o.Generation, o.Number))
		if c.Move > 0 {
			tags = append(tags, fmt.Sprint(moveTag, "=", c.Move))
		}
		if c.Extra {
			tags = append(tags, extraTag)
		}
	}
	return strings.Join(tags, ",")
}

// readListing decodes the answer of `restic snapshots --json` one entry at a time, because years of snapshots fill many megabytes.
func readListing(r io.Reader) (l Listing, err error) {
	entries := json.NewDecoder(r)
	if first, err := entries.Token(); err != nil || first == nil { // some versions write null for an empty list
		return l, err
	}
	for entries.More() {
		var entry struct {
			ID      string
			Time    time.Time
			Tags    []string
			Summary struct { // from version 0.17 on
				Bytes int64 `json:"total_bytes_processed"`
			}
		}
		if err := entries.Decode(&entry); err != nil {
			return l, err
		}
		s := Snapshot{ID: entry.ID, Time: entry.Time.UTC(), Bytes: entry.Summary.Bytes}
		s.readTags(entry.Tags)
		if slices.Contains(entry.Tags, completeTag) {
			l.Complete = append(l.Complete, s)
		} else {
			l.Partial = append(l.Partial, s)
		}
	}
	_, err = entries.Token() // an answer that was cut off lacks the closing bracket
	return l, err
}

func (s *Snapshot) readTags(tags []string) {
	for _, tag := range tags {
		switch name, value, _ := strings.Cut(tag, "="); name {
		case dumpTag:
			s.Dump = true
		case extraTag:
			s.Extra = true
		case moveTag:
			s.Move, _ = strconv.ParseInt(value, 10, 64) // otherwise a restore asks for an id
		case versionTag:
			s.Version = value
		case fleetTag:
			s.Origin.Fleet = value
		case sequenceTag:
			_, _ = fmt.Sscanf(value, "%d.%d", &s.Origin.Generation, &s.Origin.Number) // without a sequence the time decides
		}
	}
}
