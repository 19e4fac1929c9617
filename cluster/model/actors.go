// This file defines the API documents of a daemon's tree of actors.

package model

import (
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// ActorInfo describes one running actor, loop or worker. It has a guard's state, but never the guard itself.
type ActorInfo struct {
	Path   string    `json:"path"`
	Parent string    `json:"parent,omitempty"`
	Kind   ActorKind `json:"kind"`
	State  string    `json:"state"` // running, stalled, stopping, or waiting to start again after a failure
	Role   fsm.Role  `json:"role,omitzero"`
	// Epoch is set only for a role's actor. The leader actor has none, but its path contains the Raft term.
	Epoch      fsm.Epoch          `json:"epoch,omitzero"`
	GuardState cluster.GuardState `json:"guard_state,omitzero"`
	// MailboxDepth counts queued messages, without the one being handled.
	MailboxDepth int64 `json:"mailbox_depth"`
	// OldestMessageAge is the age of the oldest message queued or being handled, in nanoseconds.
	OldestMessageAge time.Duration `json:"oldest_message_age_ns"`
	Messages         uint64        `json:"messages"`
	Restarts         int           `json:"restarts"` // how often this actor was restarted or, for a role supervisor, its role instances
	LastFailure      string        `json:"last_failure,omitempty"`
	StartedAt        time.Time     `json:"started_at"`
	LastScan         ActorScan     `json:"last_scan,omitzero"`
	Key              string        `json:"key,omitempty"`      // the key of the item that a worker is processing
	Failures         int           `json:"failures,omitempty"` // the consecutive failures of a loop, a service or a worker
	// KeepsFailing is set after at least five consecutive failures that span at least a minute. Fewer failures are enough if they span half an hour.
	KeepsFailing bool `json:"keeps_failing,omitempty"`
	// StalledFor is how long a loop or a worker has made no progress, in nanoseconds. It stays 0 until
	// that time exceeds the expected duration of the work.
	StalledFor time.Duration `json:"stalled_for_ns,omitempty"`
}

// ActorScan holds the results of the reconciliation that a role runs when it starts.
type ActorScan struct {
	At     time.Time `json:"at"`
	Result string    `json:"result"`
}

// Forest is the response of GET /v1/cluster/actors, and lists a daemon's actors.
type Forest struct {
	APIVersion  string            `json:"apiVersion"`
	Kind        string            `json:"kind"`
	ObservedAt  time.Time         `json:"observed_at"`
	Node        fsm.NodeID        `json:"node"`
	NodeName    string            `json:"node_name"` // the node's name, or its id if it has none
	Incarnation fsm.IncarnationID `json:"incarnation"`
	Actors      []ActorInfo       `json:"actors"` // the root first, parents before children
	DeadLetters uint64            `json:"dead_letters"`
	Unhandled   uint64            `json:"unhandled"`
}

// ActorKind says what an entry of the tree is.
type ActorKind string

// These are the kinds of entry in the actor tree.
const (
	KindRoot             ActorKind = "root"
	KindCoordination     ActorKind = "coordination-supervisor"
	KindWatcher          ActorKind = "leadership-watcher"
	KindLeaderSupervisor ActorKind = "leader-supervisor"
	KindLeader           ActorKind = "coordination-leader"
	KindReconciler       ActorKind = "cluster-reconciler"
	KindRoleSupervisor   ActorKind = "role-supervisor"
	KindRole             ActorKind = "role"
	KindLoop             ActorKind = "loop"
)

// KindService is the kind of a Service's actor.
const KindService ActorKind = "service"

// KindWorker marks a goroutine that a loop or a service has started to work on one item, such as a build.
const KindWorker ActorKind = "worker"
