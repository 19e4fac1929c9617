// Package health reports the state of the cluster. The HTTP API and the command line share one status model, which a
// pure function builds from one node's observations.
package health

import (
	"cmp"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
)

// QuorumHealth is the state of consensus as this node sees it.
type QuorumHealth string

// These are the values of QuorumHealth.
const (
	QuorumHealthy  QuorumHealth = "Healthy"  // a leader is known and every voter is in contact and caught up
	QuorumDegraded QuorumHealth = "Degraded" // a majority is in contact, at least one voter is missing or lags
	QuorumLost     QuorumHealth = "Lost"     // no majority is in contact, or no leader for too long
	QuorumUnknown  QuorumHealth = "Unknown"  // this node cannot tell
)

// Headline summarises the cluster's health in one word.
type Headline string

// These are the values of Headline.
const (
	Healthy  Headline = "HEALTHY"
	Degraded Headline = "DEGRADED"
	NoQuorum Headline = "NO QUORUM"
	Unknown  Headline = "UNKNOWN"
)

// MemberHealth is what this node knows of a member's process.
type MemberHealth string

// The values of MemberHealth.
const (
	MemberHealthy     MemberHealth = "healthy"
	MemberLagging     MemberHealth = "lagging"     // alive, but its log is behind by more than LagLimit, or it cannot write to its disk
	MemberUnreachable MemberHealth = "unreachable" // no contact within ContactLimit
	MemberUnknown     MemberHealth = "unknown"     // this node cannot determine the member's health
)

// Read is the consistency level of the view on which a status is based.
type Read string

// These are the consistency levels at which a view can be read.
const (
	ReadQuorum Read = "quorum" // the view was confirmed by a majority within ConfirmationBound
	ReadLocal  Read = "local"  // the cached view of this node; it may be behind
)

// Provenance records which node produced a document, when, and how current its view was.
type Provenance struct {
	ObservedBy   fsm.NodeID `json:"observed_by"`
	ObservedName string     `json:"observed_by_name"`
	As           string     `json:"observed_as"` // leader, follower, or none when no leader is known
	ObservedAt   time.Time  `json:"observed_at"`
	// FreshnessMS is how long ago the view was last confirmed; -1 when it never was.
	FreshnessMS int64 `json:"freshness_ms"`
	Read        Read  `json:"read"`
}

// Header holds the fields that are common to all documents of this package.
type Header struct {
	APIVersion string `json:"apiVersion"` // forgeyard.dev/v1
	Kind       string `json:"kind"`
	Provenance
}

// ClusterStatus is the response of GET /v1/cluster/status. Durations end in _ms; -1 means unknown.
type ClusterStatus struct {
	Header
	Headline Headline     `json:"headline"`
	Summary  string       `json:"summary,omitempty"` // what works and what does not, in one line
	Reasons  []string     `json:"reasons"`           // why the headline is not HEALTHY; most important first
	Notes    []string     `json:"notes"`             // information that does not affect the headline
	Hint     string       `json:"hint,omitempty"`
	Findings []Finding    `json:"findings"` // the reasons with codes and fixes; most urgent first
	Quorum   QuorumStatus `json:"quorum"`
	Leader   LeaderStatus `json:"leader"`

	ClusterID    fsm.ClusterID  `json:"cluster_id"`
	ClusterName  string         `json:"cluster_name"`
	Generation   fsm.Generation `json:"generation"`
	Term         uint64         `json:"term"`
	AppliedIndex uint64         `json:"applied_index"`
	Epoch        fsm.Epoch      `json:"epoch"`

	PostgreSQL  PostgresStatus    `json:"postgresql"`
	Roles       RoleCounts        `json:"roles"`
	Maintenance MaintenanceStatus `json:"maintenance"`
	Members     []MemberRow       `json:"members"`
	RoleRows    []RoleRow         `json:"role_rows"`
	// BackupAge is the age of the fleet's own last backup. It is absent if none is known.
	BackupAge int64 `json:"backup_age_ms,omitempty"`
}

// QuorumStatus has the numbers of configured and healthy voters, the quorum size and the failure tolerance.
type QuorumStatus struct {
	Health          QuorumHealth `json:"health"`
	VotersHealthy   int          `json:"voters_healthy"` // -1 when this node cannot tell
	VotersTotal     int          `json:"voters_configured"`
	Needed          int          `json:"needed"`            // a majority of the configured voters
	CanLose         int          `json:"can_lose"`          // undrained voters that may still fail; -1 when unknown
	Drained         int          `json:"drained,omitempty"` // healthy voters that are drained
	HighlyAvailable bool         `json:"ha"`                // whether there are enough configured voters to survive losing one
}

// LeaderStatus is the known Raft leader; Node is zero when none is known.
type LeaderStatus struct {
	Node    fsm.NodeID      `json:"node"`
	Name    string          `json:"name"`
	SinceMS int64           `json:"since_ms"`
	Epoch   fsm.LeaderEpoch `json:"leader_epoch"`
}

// PostgresStatus lists which members can write to PostgreSQL.
type PostgresStatus struct {
	Writable []string `json:"writable"` // names of members, sorted
	Missing  []string `json:"missing"`  // members that reported that they cannot write
}

// RoleCounts counts the roles, leaving out those that no process can run.
type RoleCounts struct {
	Active   int `json:"active"`
	Runnable int `json:"runnable"` // the number of roles that some node can run, owns or has owned
}

// MaintenanceStatus is the committed maintenance state.
type MaintenanceStatus struct {
	State  fsm.Maintenance `json:"state"`
	Epoch  fsm.Epoch       `json:"epoch"`
	Reason string          `json:"reason,omitempty"`
	Until  time.Time       `json:"until,omitzero"` // when it ends by itself
}

// MemberRow is one member. Every member has a row, reachable or not.
type MemberRow struct {
	Node        fsm.NodeID        `json:"node"`
	Name        string            `json:"name"`
	Incarnation fsm.IncarnationID `json:"incarnation"`
	Self        bool              `json:"self"`
	Leader      bool              `json:"leader"`
	Role        fsm.MemberRole    `json:"role"`
	State       fsm.MemberState   `json:"state"`
	Health      MemberHealth      `json:"health"`
	Reason      string            `json:"reason,omitempty"` // why it is not healthy
	LagEntries  int64             `json:"lag_entries"`      // -1 if unknown
	ContactMS   int64             `json:"last_contact_ms"`  // -1 if there was no contact, or if it is unknown
	PGWritable  *bool             `json:"pg_writable"`      // null if unknown
	Endpoint    fsm.Endpoint      `json:"endpoint"`
	Agents      fsm.Endpoint      `json:"agent_endpoint"`
	Protocol    fsm.VersionRange  `json:"protocol"`
	Build       string            `json:"build"`
	Unfit       string            `json:"unfit,omitempty"`      // why the member may not be the leader or own a role
	DiskFault   string            `json:"disk_fault,omitempty"` // why the member cannot write a Raft vote to its disk
	Sickness    string            `json:"sickness,omitempty"`   // the measurement that shows that the member is much slower than the others
}

// Fact is yes, no or unknown.
type Fact string

// The three values of Fact.
const (
	Yes      Fact = "yes"
	No       Fact = "no"
	NotKnown Fact = "unknown"
)

// RoleRow describes one role. It reports separately whether the role has an owner, whether the database accepts that owner's writes, and whether
// the role's loops are running.
type RoleRow struct {
	Role        fsm.Role          `json:"role"`
	RoleName    string            `json:"role_name,omitempty"` // the name of a custom role, if the responding daemon has its module
	Owner       fsm.NodeID        `json:"owner"`               // zero when vacant
	OwnerName   string            `json:"owner_name"`
	Incarnation fsm.IncarnationID `json:"incarnation"`
	Epoch       fsm.Epoch         `json:"epoch"`
	Owned       Fact              `json:"owned"`  // whether Raft has committed an owner for the role
	Fenced      Fact              `json:"fenced"` // the owner has recorded this epoch in the database's fence row, so it may write
	Active      Fact              `json:"active"` // the role's loops are running on its owner
	Why         string            `json:"why"`
	LastRelease *fsm.Release      `json:"last_release"`
	Backoff     []BackoffRow      `json:"backoff"`
	// Unregistered is true if no reporting node can run the role and it was never granted.
	Unregistered bool `json:"unregistered"`
	// Failure describes the failing or stalled work of an active role, and its last error.
	Failure string `json:"failure,omitempty"`
}

// Name returns the role's display name.
func (r RoleRow) Name() string { return cmp.Or(r.RoleName, r.Role.String()) }

// BackoffRow names a node that is temporarily excluded from the role.
type BackoffRow struct {
	Node     fsm.NodeID `json:"node"`
	Name     string     `json:"name"`
	Failures int        `json:"failures"`
	LeftMS   int64      `json:"left_ms"`
}

// MemberList is the response of GET /v1/cluster/members.
type MemberList struct {
	Header
	Headline Headline    `json:"headline"`
	Reasons  []string    `json:"reasons"`
	Members  []MemberRow `json:"members"`
}

// RoleList is the response of GET /v1/cluster/roles. Roles that are not active come first.
type RoleList struct {
	Header
	Headline Headline  `json:"headline"`
	Reasons  []string  `json:"reasons"`
	Roles    []RoleRow `json:"roles"`
}
