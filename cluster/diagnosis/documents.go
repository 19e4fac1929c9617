// Package diagnosis defines the API documents that explain a cluster's state, for the commands doctor, why, what-if and history.
package diagnosis

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/health"
	clustermodel "github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
)

// NodeFacts is what one node reports about itself. It travels between daemons as JSON.
type NodeFacts struct {
	Node fsm.NodeID `json:"node"`
	Name string     `json:"name"`

	Clock time.Time `json:"clock"`
	// Skew is a lower bound on the clock difference between this node and the node that asked. It excludes
	// any difference that the round-trip time could explain.
	Skew   time.Duration `json:"skew_ns"`
	Leader string        `json:"leader"` // the leader that the node knows; "" if none
	Term   uint64        `json:"term"`
	Index  uint64        `json:"applied_index"`
	// CannotReach has the last error for each member that this node's own probes do not reach.
	CannotReach map[string]string `json:"cannot_reach,omitempty"`

	// Addresses lists the IP addresses of the node's machine.
	Addresses []string `json:"addresses,omitempty"`

	Machine        MachineFacts  `json:"machine"`
	SnapshotEvery  uint64        `json:"snapshot_every"` // the number of log entries between snapshots
	ConfigWarnings []string      `json:"config_warnings,omitempty"`
	Unready        []Unready     `json:"unready,omitempty"`
	Actors         []ActorFact   `json:"actors,omitempty"` // only those that are stuck or have failed
	ContentError   string        `json:"content_error,omitempty"`
	ContentLatency time.Duration `json:"content_latency_ns,omitempty"` // the latency of one request to a bucket, at the last probe
	PostgresError  string        `json:"postgres_error,omitempty"`
	// Connected holds the certificate expiry of each agent and host that is connected to the node. The keys are agent/NAME and host/NAME.
	Connected  map[string]time.Time `json:"connected,omitempty"`
	StoreSpace Space                `json:"store_space,omitzero"` // absent unless the artifact store is a directory
	// Findings are the problems that the node's modules report, such as a deployment that could not be rolled back.
	Findings []health.Finding `json:"findings,omitempty"`
	// FindingsIncomplete is true if the health checks of the daemon modules timed out, so that problems may be missing from Findings.
	FindingsIncomplete bool `json:"findings_incomplete,omitempty"`
}

// Space is the total and free space of a file system. Inodes is 0 if the file system has no fixed number of them.
type Space struct {
	Size       uint64 `json:"size"` // bytes
	Free       uint64 `json:"free"` // bytes
	Inodes     uint64 `json:"inodes"`
	FreeInodes uint64 `json:"free_inodes"`
	// ID identifies the file system. All processes on the machine see the same ID until the next boot.
	ID string `json:"id,omitempty"`
}

// Unready is a readiness check that fails.
type Unready struct {
	Check  string `json:"check"`
	Reason string `json:"reason"`
}

// ActorFact describes one actor.
type ActorFact struct {
	Path        string        `json:"path"`
	Waiting     time.Duration `json:"waiting_ns"` // the age of the actor's oldest unhandled message
	Restarts    int           `json:"restarts"`
	LastFailure string        `json:"last_failure,omitempty"`
	// Failures counts the failures in a row of a loop, a service or a worker. It is 0 unless the failures are persistent.
	Failures int `json:"failures,omitempty"`
	// StalledFor is how long a stalled loop or worker has made no progress.
	StalledFor time.Duration `json:"stalled_for_ns,omitempty"`
}

// Change is one entry in the cluster's history, such as a new leader or a role's new owner.
type Change struct {
	At         time.Time `json:"at"`
	Epoch      fsm.Epoch `json:"epoch,omitzero"`
	Subject    string    `json:"subject"` // leader, maintenance, role/NAME, member/NAME, operation/SCOPE or operator
	From       string    `json:"from,omitempty"`
	To         string    `json:"to"`
	DurationMS int64     `json:"duration_ms"` // the time until the next change with the same Subject, or -1 if there is none
	Reason     string    `json:"reason,omitempty"`
	Actor      string    `json:"actor,omitempty"`
}

// History is the response of GET /v1/cluster/history. It lists the oldest change first.
type History struct {
	health.Header
	Changes []Change `json:"changes"`
	// Incomplete, if set, explains why past changes are unavailable. Only the roles' current owners are then shown.
	Incomplete string `json:"incomplete,omitempty"`
}

// Filter returns the changes since the given time whose Subject starts with subject. If there are more than limit, it keeps the newest.
func (h History) Filter(subject string, since time.Time, limit int) History {
	h.Changes = slices.DeleteFunc(slices.Clone(h.Changes), func(c Change) bool { return !strings.HasPrefix(c.Subject, subject) || c.At.Before(since) })
	h.Changes = h.Changes[max(0, len(h.Changes)-limit):]
	return h
}

// MachineFacts is the result of inspecting a daemon's machine: its certificate, its disk and its kernel settings.
type MachineFacts struct {
	CertExpires         time.Time `json:"cert_expires,omitzero"` // zero without a certificate
	AuthorityExpires    time.Time `json:"authority_expires,omitzero"`
	APICertExpires      time.Time `json:"api_cert_expires,omitzero"`
	APIAuthorityExpires time.Time `json:"api_authority_expires,omitzero"`
	CertError           string    `json:"cert_error,omitempty"`

	DataDir   string        `json:"data_dir"`
	DiskFree  uint64        `json:"disk_free"` // bytes
	DiskSpace Space         `json:"disk_space,omitzero"`
	Fsync     time.Duration `json:"fsync_ns"`
	DiskError string        `json:"disk_error,omitempty"`

	Snapshot  Snapshot `json:"snapshot,omitzero"` // the newest snapshot
	UDPBuffer int      `json:"udp_buffer"`        // net.core.rmem_max; 0 when unknown
}

// Snapshot describes a Raft snapshot on disk.
type Snapshot struct {
	Index  uint64    `json:"index"`
	Size   int64     `json:"size"`
	Taken  time.Time `json:"taken"`
	Damage string    `json:"damage,omitempty"`
}

// Category groups checks; --category chooses among them.
type Category string

// These are the categories into which doctor's checks are grouped.
const (
	Quorum       Category = "quorum"
	Network      Category = "network"
	Roles        Category = "roles"
	Postgres     Category = "postgres"
	Storage      Category = "storage"
	Certificates Category = "certificates"
	Nodes        Category = "nodes"
)

// Result is the outcome of a check: OK, Skipped, or the severity of its worst finding.
type Result string

// These are the results of a check. Noted, Warned and Failed correspond to the severities of findings.
const (
	OK      Result = "ok"
	Skipped Result = "skipped"
	Noted   Result = "note"
	Warned  Result = "warning"
	Failed  Result = "failure"
)

// Check is one check and what it found.
type Check struct {
	ID       string           `json:"id"`
	Category Category         `json:"category"`
	Result   Result           `json:"result"`
	Skipped  string           `json:"skipped,omitempty"` // why the check was skipped
	Findings []health.Finding `json:"findings,omitempty"`
}

// Report is the response of GET /v1/cluster/doctor.
type Report struct {
	health.Header
	Checks []Check     `json:"checks"`
	Nodes  []NodeFacts `json:"nodes"`
}

// Categories lists the categories in the order of the report's checks.
func (r Report) Categories() (list []Category) {
	for _, c := range r.Checks {
		if !slices.Contains(list, c.Category) {
			list = append(list, c.Category)
		}
	}
	return list
}

// Only returns the report with only the checks of the given categories, or with all checks if none is given.
func (r Report) Only(categories []Category) Report {
	if len(categories) > 0 {
		r.Checks = slices.DeleteFunc(slices.Clone(r.Checks), func(c Check) bool { return !slices.Contains(categories, c.Category) })
	}
	return r
}

// Findings lists all findings, the most urgent first.
func (r Report) Findings() []health.Finding {
	var all []health.Finding
	for _, c := range r.Checks {
		all = append(all, c.Findings...)
	}
	health.SortFindings(all)
	return all
}

// Count returns the number of checks that have the given result.
func (r Report) Count(result Result) (n int) {
	for _, c := range r.Checks {
		if c.Result == result {
			n++
		}
	}
	return n
}

// Goroutines is the response of GET /v1/cluster/goroutines.
type Goroutines struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	Text       string `json:"text"`
}

// WhatIf is the response of GET /v1/cluster/whatif.
type WhatIf struct {
	health.Header
	Lose []string `json:"lose"`
	// QuorumHolds reports whether Raft would still have a majority without the nodes in Lose. The field
	// Allowed is stricter, because it also treats drained voters as unavailable.
	QuorumHolds bool `json:"quorum_holds"`
	clustermodel.Verdict
	Effects *Effects `json:"effects,omitempty"`
}

func (w WhatIf) quorumSentences() []string {
	count := fmt.Sprintf("%d of %d voters remain and the quorum needs %d", w.After.Reachable, w.After.Voters, w.After.Needed)
	if !w.QuorumHolds {
		return []string{"NO QUORUM: " + count + ".", "No job would start and nothing would be promoted or deployed. Running jobs would continue."}
	}
	verdict := "The cluster keeps working"
	if w.Effects.Outage() {
		verdict = "The daemons keep their quorum"
	}
	out := []string{fmt.Sprintf("%s: %s. It could lose %d more.", verdict, count, w.After.CanLose)}
	if w.LeaderMoves {
		out = append(out, "Another leader is elected.")
	}
	var roles []string
	for _, r := range w.RolesMove {
		roles = append(roles, r.String())
	}
	if roles != nil {
		out = append(out, "These roles move to the leader under new epochs: "+strings.Join(roles, ", ")+".")
	}
	if !w.Allowed {
		out = append(out, "It is still not safe: "+w.Reason+".")
	}
	return out
}

// LinkState is the state of one link in the chain of conditions that a role needs in order to work.
type LinkState string

// These are the states of a condition.
const (
	LinkOK      LinkState = "ok"
	LinkBroken  LinkState = "broken"
	LinkUnknown LinkState = "unknown" // the condition could not be checked; later conditions are still evaluated
	LinkWaiting LinkState = "waiting" // an earlier condition in the chain is not met
)

// Link is one step in the chain of conditions that a role needs in order to work.
type Link struct {
	Name   string    `json:"name"`
	State  LinkState `json:"state"`
	Detail string    `json:"detail"`
}

// Why is the response of GET /v1/cluster/why.
type Why struct {
	health.Header
	Role     fsm.Role         `json:"role"`
	Active   bool             `json:"active"`
	Chain    []Link           `json:"chain"`
	Findings []health.Finding `json:"findings"` // the reasons why a condition is not met
	// Unknown is true if the answering daemon cannot tell whether the role is active, as when it is cut off.
	Unknown bool `json:"unknown,omitempty"`
}
