// This file defines snapshots and their tags.

package restic

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
)

// These are the tags of restic snapshots. The package comment explains them.
const (
	completeTag  = "forgeyard"
	partialTag   = "forgeyard-partial"
	baseTag      = "forgeyard-base"
	interimTag   = "forgeyard-interim"
	logTag       = "log"
	journalTag   = "journal"
	dumpTag      = "dump"
	beganTag     = "began"
	databaseTag  = "database"
	extraTag     = "extra"
	unsoundTag   = "unsound"
	migrationTag = "migration"
	moveTag      = "move"
	discardedTag = "discarded"
	versionTag   = "version"
	fleetTag     = "fleet"
	sequenceTag  = "sequence"
	historyTag   = "history"
	afterTag     = "after"
	branchedTag  = "branched"
	overrulesTag = "overrules"
)

// placeFormat encodes a restorepoint.Place in a tag.
const placeFormat = "%d.%d@%x"

// Snapshot is one backup in a repository.
type Snapshot struct {
	ID      string // the snapshot's id, or at least its first eight digits
	Time    time.Time
	Origin  restorepoint.Origin
	Version string
	Dump    bool
	// Extra marks a snapshot that must not cause regular snapshots to be deleted, so retention counts it separately.
	// It is set, for example, if the user who requested the backup lacks permission to delete snapshots.
	Extra bool
	Bytes int64 // the total size of its files, or 0 if unknown
	// Move is positive only for a snapshot that was taken to move data to another host. It is then the
	// size of the first snapshot of that move. The fleet does not record such snapshots as backups.
	Move        int64
	DiscardedBy string // see Contents.DiscardedBy
	// Migrations holds the values of the migration tags, separated by spaces.
	Migrations string
	Unsound    bool // see Contents.Unsound
	Base       Base
	Interim    bool
	Database   string // see Contents.Database
	// Began is the time at which its dump began. Time follows the dump's end. It is zero for a dump without that tag.
	Began time.Time
}

// ShortID returns the id as restic prints it.
func (s Snapshot) ShortID() string { return s.ID[:min(len(s.ID), 8)] }

// Is reports whether a short or a full id names the snapshot.
func (s Snapshot) Is(id string) bool {
	return id != "" && (strings.HasPrefix(s.ID, id) || strings.HasPrefix(id, s.ID))
}

// Listing holds a restic repository's snapshots of one backup target, such as an environment, in no particular order.
type Listing struct {
	Complete, Partial, Bases, Interim []Snapshot
	// Unreadable is restic's error message if it could not read a snapshot. The snapshot may belong to any backup target in the repository.
	Unreadable string
}

// Find returns the complete or interim snapshot with an id.
func (l Listing) Find(id string) (Snapshot, bool) {
	all := slices.Concat(l.Complete, l.Interim)
	if i := slices.IndexFunc(all, func(s Snapshot) bool { return s.Is(id) }); i >= 0 {
		return all[i], true
	}
	return Snapshot{}, false
}

func placeTags(name string, places restorepoint.Places) (tags []string) {
	for _, p := range places {
		tags = append(tags, name+"="+fmt.Sprintf(placeFormat, p.Generation, p.Number, p.History))
	}
	return tags
}

// withPlace returns places with the one in the value of a tag. It ignores a malformed value.
func withPlace(places restorepoint.Places, value string) restorepoint.Places {
	var p restorepoint.Place
	if _, err := fmt.Sscanf(value, placeFormat, &p.Generation, &p.Number, &p.History); err != nil {
		return places
	}
	return places.With(p)
}

func timeTag(name string, t time.Time) []string {
	if t.IsZero() {
		return nil
	}
	return []string{fmt.Sprint(name, "=", t.UnixMicro())}
}

// timeIn returns the time in the value of a tag, or zero if that is malformed.
func timeIn(value string) time.Time {
	micros, err := strconv.ParseInt(value, 10, 64)
	if err != nil {
		return time.Time{}
	}
	return time.UnixMicro(micros).UTC()
}

func (c Contents) tags(o restorepoint.Origin) string {
	tags := []string{completeTag, versionTag + "=" + c.Version}
	if c.Partial {
		tags[0] = partialTag
	} else if c.Base != (Base{}) {
		tags = []string{baseTag, tags[1], c.Base.tag()}
	} else if c.Interim {
		tags[0] = interimTag
	} else if c.Dump {
		tags = append(tags, dumpTag)
	}
	if o.Fleet != "" {
		tags = append(tags, fleetTag+"="+o.Fleet, fmt.Sprintf("%s=%d.%d", sequenceTag, o.Generation, o.Number))
		if o.History != 0 {
			tags = append(tags, fmt.Sprintf("%s=%x", historyTag, o.History))
		}
		tags = slices.Concat(tags, placeTags(afterTag, o.After), placeTags(overrulesTag, o.Overrules),
			timeTag(branchedTag, o.Branched))
		if c.DiscardedBy != "" {
			tags = append(tags, discardedTag+"="+c.DiscardedBy)
		}
		if c.Move > 0 {
			tags = append(tags, fmt.Sprint(moveTag, "=", c.Move))
		}
		if c.Extra {
			tags = append(tags, extraTag)
		}
	}
	tags = append(tags, timeTag(beganTag, c.Began)...)
	if c.Database != "" {
		tags = append(tags, databaseTag+"="+c.Database)
	}
	if c.Unsound {
		tags = append(tags, unsoundTag)
	}
	for mark := range strings.FieldsSeq(c.Migrations) {
		tags = append(tags, migrationTag+"="+mark)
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
			Summary struct { // restic reports a summary from version 0.17 on.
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
		} else if s.Base != (Base{}) && !slices.Contains(entry.Tags, partialTag) {
			l.Bases = append(l.Bases, s)
		} else if slices.Contains(entry.Tags, interimTag) && !slices.Contains(entry.Tags, partialTag) {
			s.Interim = true
			l.Interim = append(l.Interim, s)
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
		case beganTag:
			s.Began = timeIn(value)
		case branchedTag:
			s.Origin.Branched = timeIn(value)
		case databaseTag:
			s.Database = value
		case logTag, journalTag:
			s.Base = parseBase(name, value)
		case extraTag:
			s.Extra = true
		case unsoundTag:
			s.Unsound = true
		case moveTag:
			// The error is ignored. With a malformed tag, a restore just asks the operator to choose the backup snapshot.
			s.Move, _ = strconv.ParseInt(value, 10, 64)
		case migrationTag:
			s.Migrations = strings.TrimSpace(s.Migrations + " " + value)
		case discardedTag:
			s.DiscardedBy = value
		case versionTag:
			s.Version = value
		case fleetTag:
			s.Origin.Fleet = value
		case historyTag:
			_, _ = fmt.Sscanf(value, "%x", &s.Origin.History) // If the tag is malformed, the snapshot is treated as part of a different backup history.
		case afterTag:
			s.Origin.After = withPlace(s.Origin.After, value)
		case overrulesTag:
			s.Origin.Overrules = withPlace(s.Origin.Overrules, value)
		case sequenceTag:
			// The error is ignored: without a sequence number, snapshots are ordered by their time.
			_, _ = fmt.Sscanf(value, "%d.%d", &s.Origin.Generation, &s.Origin.Number)
		}
	}
}
