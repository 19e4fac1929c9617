// This file defines how a host gets one database out of the log of the fleet's Patroni, which a daemon replays.
//
// The daemon answers with lines of JSON, of which each is a [ReplayLine]. After the one with the snapshot follows a
// gzip stream with a tar file of the dump. The answer to a [Visit] for anything else is in the lines' Data.

package wire

import (
	"encoding/json"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Replay is a host's request for a dump of the database that a restore or a drill is about.
type Replay struct {
	Rollout  string    `json:"rollout,omitempty"` // "" for a drill
	Database string    `json:"database"`          // see model.Snapshot
	Time     time.Time `json:"time,omitzero"`     // zero for a drill, which gets the present
	Recovers bool      `json:"recovers,omitempty"`
	// Undated is true if the dump that a recovery would take instead has ended at Time, and did not begin then.
	Undated bool `json:"undated,omitempty"`
	// Visit is set for a command of env exec. Database is then empty.
	Visit *Visit `json:"visit,omitempty"`
}

// Visit is a request about the past of a database in the present server.
type Visit struct {
	Kind VisitKind `json:"kind"`
	Name string    `json:"name"` // of the database
	// Since and Until, or else Positions, select commits.
	Since     time.Time `json:"since,omitzero"`
	Until     time.Time `json:"until,omitzero"`
	Positions []uint64  `json:"positions,omitempty"`
}

// VisitKind says what a daemon sends.
type VisitKind string

// These are the kinds. Commits are sent in encoding/gob.
const (
	VisitDump    VisitKind = "dump"    // the dump of Replay.Time
	VisitPoint   VisitKind = "point"   // nothing, once the bucket has the present
	VisitCommits VisitKind = "commits" // the commits with their counts
	VisitTuples  VisitKind = "tuples"  // the commits with the places of their rows
	// VisitSession connects the stream, in both directions, to a session of the database's owner at the one position.
	VisitSession VisitKind = "session"
)

const replayPrefix = "replay:"

// Fetch returns the request in the form of a download.
func (r Replay) Fetch(environment string) Fetch {
	text, _ := json.Marshal(r) // Marshal cannot fail for strings and a moment's time.
	return Fetch{Environment: environment, Digest: replayPrefix + string(text)}
}

// ReplayOf reports in ok whether f is the result of [Replay.Fetch].
func (f Fetch) ReplayOf() (r Replay, ok bool) {
	text, ok := strings.CutPrefix(f.Digest, replayPrefix)
	return r, ok && json.Unmarshal([]byte(text), &r) == nil
}

// ReplayFailure says what the host can do about a replay that has failed.
type ReplayFailure string

// These are the kinds of failure.
const (
	NotLogged   ReplayFailure = "not_logged"  // the database is on another server, or the log is off
	Unreachable ReplayFailure = "unreachable" // the log does not have the database at that moment
	Unfinished  ReplayFailure = "unfinished"  // another attempt may succeed
)

// ReplayLine is one line of the answer. An empty one only shows that the daemon is still at work.
type ReplayLine struct {
	Note     string         `json:"note,omitempty"` // the progress, or the cause of a failure
	Failure  ReplayFailure  `json:"failure,omitempty"`
	Snapshot model.Snapshot `json:"snapshot,omitzero"`
	Warning  string         `json:"warning,omitempty"`
	Data     []byte         `json:"data,omitempty"`
	IsLast   bool           `json:"last,omitempty"` // Data is complete
}
