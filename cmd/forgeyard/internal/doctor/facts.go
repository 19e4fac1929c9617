// Package doctor is the findings engine: pure functions from what the nodes and the database say of themselves to a
// report, the reason for a role's state, and the effect of losing nodes. The daemon gathers the facts; the command
// line and the console show the results. Start at Examine in report.go.
//
// This file: the facts.
package doctor

import (
	"time"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/reconcile"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/pgbudget"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/store"
)

// Input is everything that a report depends on.
type Input struct {
	Status      health.ClusterStatus
	View        fsm.View
	Nodes       []diagnosis.NodeFacts // of the nodes that answered
	Silent      map[string]string     // why the others did not, by name
	Database    DatabaseFacts
	Replication store.Replication
	Disputes    []reconcile.Finding // where the committed view and the database disagree
	Settings    Settings
	Locations   Locations
	Now         time.Time
}

// DatabaseFacts is what PostgreSQL says of itself. With Error set the rest is empty.
type DatabaseFacts struct {
	Error        string
	Version      int // server_version_num
	Skew         time.Duration
	Synchronous  bool   // commits wait for a standby
	Address      string // of the primary, as it sees itself; "" over a Unix socket
	Fsync        bool
	Connections  pgbudget.Budget // Its number of daemons is not set.
	MissingParts []string        // modules of which the database lacks a migration that this build has
	StoredBytes  int64           // in the artifact store, after the last garbage collection
	Epochs       map[fsm.Role]health.StoredEpochs
}
