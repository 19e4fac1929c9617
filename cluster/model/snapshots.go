// This file defines the API documents of a node's Raft snapshots.

package model

import (
	"time"
)

// Position is the point in the Raft log that a node's store has reached.
type Position struct {
	Term  uint64 `json:"term" cbor:"1,keyasint"`
	Index uint64 `json:"index" cbor:"2,keyasint"`
}

// StoredSnapshot is a snapshot in a node's store.
type StoredSnapshot struct {
	ID string `json:"id"`
	Position
	Bytes   int64     `json:"bytes"`
	Written time.Time `json:"written"`
	Problem string    `json:"problem,omitempty"` // why the snapshot is unusable; empty if it is usable
}
