// What a node reports about its store: its state, its log position, and its boot count.

package raftnode

import (
	"path/filepath"

	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/storage"
	"github.com/forgeyard/forgeyard/fsm"
)

const bootsFile = "raft-boots.json"

// State returns a copy of the newest committed state. It is empty on an observer.
func (n *Node) State() *fsm.State { return n.replica.machine.shared.Load().Clone() }

// Opened is the position that the store had when this process opened it.
func (n *Node) Opened() Position {
	return Position{Term: n.replica.store.Found.Term, Index: n.replica.store.Found.Held()}
}

// Durable is a position that the store has reached on disk and can never fall behind.
func (n *Node) Durable() Position {
	return Position{Term: n.lib.term(), Index: n.replica.view().Index}
}

// Boots is a data directory's count of its starts.
type Boots struct {
	Count uint64 `json:"count"`
	// Outdated is the evidence that this directory is an old copy. Once it is set, the directory is never used again.
	Outdated string `json:"outdated,omitempty"`
}

// Boots reads the count, which is zero in a directory that has none yet.
func (f Files) Boots() (b Boots, err error) {
	_, err = storage.ReadSealed(filepath.Join(f.IdentityDir, bootsFile), &b)
	return b, err
}

// SetBoots replaces the count durably.
func (f Files) SetBoots(b Boots) error {
	return storage.WriteSealed(filepath.Join(f.IdentityDir, bootsFile), b)
}

// LastIndex returns the index of the newest entry in this node's log.
func (n *Node) LastIndex() uint64 { return n.lib.lastIndex() }

// CommitIndex is the last entry that this node knows to be committed.
func (n *Node) CommitIndex() uint64 { return n.lib.commitIndex() }
