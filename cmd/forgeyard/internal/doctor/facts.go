// Package doctor diagnoses a fleet. Pure functions turn the facts reported by the nodes and the database into a report,
// an explanation of a role's state, or the effect of losing nodes. The daemon gathers the facts, and the command line
// and the console show the results. Start reading at Examine in report.go.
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
	Nodes       []diagnosis.NodeFacts // Nodes holds the facts of the nodes that answered.
	Silent      map[string]string     // Silent holds the error of each node that did not answer, by name.
	Database    DatabaseFacts
	Replication store.Replication
	Disputes    []reconcile.Finding // the points on which the committed Raft state and the database disagree
	Settings    Settings
	Locations   Locations
	HostDisks   []diagnosis.HostDisk // HostDisks is read only while a node or the artifact store is short of space.
	Now         time.Time
	// Resolve returns the IP addresses of a host name. If it is nil, machines are compared without DNS.
	Resolve func(name string) []string
}

// DatabaseFacts describes the PostgreSQL server. If Error is set, the other fields are empty.
type DatabaseFacts struct {
	Error        string
	Version      int // server_version_num
	Skew         time.Duration
	Synchronous  bool   // commits wait for a standby
	Address      string // Address is the address that the primary reports. It is empty over a Unix socket.
	Fsync        bool
	Connections  pgbudget.Budget // Connections is the budget of PostgreSQL connections. Its Daemons field is not set.
	MissingParts []string        // the modules for which this binary has a migration that the database lacks
	StoredBytes  int64           // StoredBytes is the artifact store's size after the last garbage collection.
	Epochs       map[fsm.Role]health.StoredEpochs
}
