// Package doctor is the findings engine: pure functions from what the nodes and the database say of themselves to a
// report, the reason for a role's state, and the effect of losing nodes. The daemon gathers the facts; the command
// line and the console show the results. Start at Examine in report.go.
//
// This file: the facts.
package doctor

import (
	"time"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/reconcile"
	"github.com/forgeyard/forgeyard/fsm"
)

// Input is everything that a report depends on.
type Input struct {
	Status   health.ClusterStatus
	View     fsm.View
	Nodes    []NodeFacts       // of the nodes that answered
	Silent   map[string]string // why the others did not, by name
	Database DatabaseFacts
	Disputes []reconcile.Finding // where the committed view and the database disagree
	Now      time.Time
}

// NodeFacts is what one node says of itself. It travels between daemons as JSON.
type NodeFacts struct {
	Node fsm.NodeID `json:"node"`
	Name string     `json:"name"`

	Clock  time.Time     `json:"clock"`
	Skew   time.Duration `json:"skew_ns"` // least difference from the asking node's clock that the round trip allows
	Leader string        `json:"leader"`  // whom it takes for the leader; "" when nobody
	Term   uint64        `json:"term"`
	Index  uint64        `json:"applied_index"`
	// CannotReach has the last error for each member that this node's own probes do not reach.
	CannotReach map[string]string `json:"cannot_reach,omitempty"`

	Machine        MachineFacts `json:"machine"`
	SnapshotEvery  uint64       `json:"snapshot_every"` // log entries
	ConfigWarnings []string     `json:"config_warnings,omitempty"`
	Unready        []Unready    `json:"unready,omitempty"`
	Actors         []ActorFact  `json:"actors,omitempty"` // only those that are stuck or have failed
	ContentError   string       `json:"content_error,omitempty"`
	PostgresError  string       `json:"postgres_error,omitempty"`
	// Findings are those of the node's modules, such as a deployment that could not be rolled back.
	Findings []health.Finding `json:"findings,omitempty"`
}

// Unready is a readiness check that fails.
type Unready struct {
	Check  string `json:"check"`
	Reason string `json:"reason"`
}

// ActorFact describes one actor.
type ActorFact struct {
	Path        string        `json:"path"`
	Waiting     time.Duration `json:"waiting_ns"` // age of its oldest message
	Restarts    int           `json:"restarts"`
	LastFailure string        `json:"last_failure,omitempty"`
}

// DatabaseFacts is what PostgreSQL says of itself. With Error set the rest is empty.
type DatabaseFacts struct {
	Error        string
	Version      int // server_version_num
	Skew         time.Duration
	Synchronous  bool // commits wait for a standby
	Fsync        bool
	MissingParts []string // modules of which the database lacks a migration that this build has
	Epochs       map[fsm.Role]health.StoredEpochs
}
