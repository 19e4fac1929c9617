// This file defines the API documents for adding, promoting and trusting members.

package model

import (
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// PromoteRequest asks to make a learner a voter (POST /v1/cluster/promote).
type PromoteRequest struct {
	Node string `json:"node" cbor:"1,keyasint"` // name, id or unique prefix
}

// Promoted describes the cluster's membership after a learner was made a voter.
type Promoted struct {
	APIVersion string            `json:"apiVersion" cbor:"-"`
	Kind       string            `json:"kind" cbor:"-"`
	Node       fsm.NodeID        `json:"node" cbor:"1,keyasint"`
	Name       string            `json:"name" cbor:"2,keyasint"`
	Config     fsm.ConfigVersion `json:"config_version" cbor:"3,keyasint"`
	Voters     int               `json:"voters" cbor:"4,keyasint"`
	Already    bool              `json:"already" cbor:"5,keyasint"` // the node was already a voter
}

// AddRequest asks for a join token (POST /v1/cluster/add).
type AddRequest struct {
	Node fsm.NodeID `json:"node"`           // the id that `forgeyard pki issue node` printed
	Name string     `json:"name,omitempty"` // a name for the node, which is only repeated in the response
	TTL  string     `json:"ttl,omitempty"`  // a Go duration; defaults to DefaultTokenTTL
	// Observer asks to admit the node as an observer, which has no Raft log and no vote.
	Observer bool `json:"observer,omitempty"`
}

// Added is the response to an AddRequest. The token is never shown again.
type Added struct {
	APIVersion string        `json:"apiVersion"`
	Kind       string        `json:"kind"`
	ClusterID  fsm.ClusterID `json:"cluster_id"`
	Node       fsm.NodeID    `json:"node"`
	Name       string        `json:"name,omitempty"`
	Token      string        `json:"token"`
	TTLSeconds int64         `json:"ttl_seconds"`
	Observer   bool          `json:"observer,omitempty"`
}

// ErrUnsafe is the error of a change that a safety check refused. Its message gives the voter counts.
var ErrUnsafe = &cluster.Error{Kind: cluster.MembershipConflict, Code: "FY-QUORUM-002", Message: "the change is not safe",
	Hint: "bring the missing voters back, undrain drained ones, or remove lost ones; for the commands, run: forgeyard cluster doctor"}

// Quorum holds the counts that determine whether a set of voters has a majority.
type Quorum struct {
	Voters int `json:"voters"`
	Needed int `json:"needed"`
	// Reachable is the number of voters that answer, which decides whether Raft can commit now.
	Reachable int `json:"reachable"`
	// Available voters are reachable and neither draining nor leaving. Safety
	// checks count these, because a drained node may be stopped at any moment.
	Available int `json:"available"`
	// CanLose is how many more available voters may fail; never negative.
	CanLose int `json:"can_lose"`
}

// Holds reports whether Raft can commit with the reachable voters.
func (q Quorum) Holds() bool { return q.Reachable >= q.Needed }

// Safe reports whether the quorum holds even if every drained voter stops.
func (q Quorum) Safe() bool { return q.Available >= q.Needed }

// Verdict is the answer of a safety check.
type Verdict struct {
	Allowed  bool     `json:"allowed"`
	Reason   string   `json:"reason,omitempty"` // why the change is not allowed
	Hint     string   `json:"hint,omitempty"`   // what to do instead
	Before   Quorum   `json:"before"`
	After    Quorum   `json:"after"`
	Warnings []string `json:"warnings,omitempty"`
	// LeaderMoves is true if one of the affected members is the leader now. RolesMove lists the roles that those members own.
	LeaderMoves bool       `json:"leader_moves"`
	RolesMove   []fsm.Role `json:"roles_move,omitempty"`
}

// Err is nil for an allowed change, and ErrUnsafe with the reason otherwise.
func (v Verdict) Err() error {
	if v.Allowed {
		return nil
	}
	e := ErrUnsafe.Because("%s", v.Reason)
	if v.Hint != "" {
		return e.Hinted("%s", v.Hint)
	}
	return e
}

// TrustRequest names the peer that this node should trust (POST /v1/cluster/trust, on the administration socket).
type TrustRequest struct {
	Node fsm.NodeID `json:"node"`
}

// Trusted is the answer to a TrustRequest.
type Trusted struct {
	APIVersion string     `json:"apiVersion"`
	Kind       string     `json:"kind"`
	Node       fsm.NodeID `json:"node"`
	Already    bool       `json:"already"` // this node knows the peer as a member
	Seconds    int64      `json:"seconds"` // how long this node will accept connections from the peer
}
