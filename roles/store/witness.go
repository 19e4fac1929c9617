// This file implements the commit witness, a node's record outside PostgreSQL of the commits that PostgreSQL has
// acknowledged.

package store

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
)

// WitnessValue is a committed value of a node's counter in the table coordination.witness. If a
// PostgreSQL server later shows a lower value, it has lost commits.
type WitnessValue struct {
	Value int64     `json:"value"`
	At    time.Time `json:"at"` // by the database's clock
}

// Witnessed holds the commit witnesses of the nodes: counter values that PostgreSQL has acknowledged. A database
// with lower values has lost commits and is refused. Nodes exchange these values and store them on disk as JSON.
type Witnessed struct {
	Generation fsm.Generation          `json:"generation"`       // Generation is the database's recovery generation, or 0 until it is known.
	Values     map[string]WitnessValue `json:"values,omitempty"` // Values is keyed by node ID.
}

// Witness detects lost commits. It remembers the latest values of counters that PostgreSQL has acknowledged as committed.
// A Store with a Witness refuses any server whose counters are behind those values. It is safe for concurrent use.
type Witness struct {
	node     string
	askPeers func(context.Context)
	changed  chan struct{}

	mu    sync.Mutex
	known Witnessed
}

// NewWitness returns a node's commit witness, initialized with the counters that the node has saved. The witness calls askPeers before it
// trusts a new or restarted PostgreSQL server. askPeers must fetch the other nodes' counters, pass them to Merge, and return promptly.
func NewWitness(node fsm.NodeID, remembered Witnessed, askPeers func(context.Context)) *Witness {
	w := &Witness{node: node.String(), askPeers: askPeers, changed: make(chan struct{}, 1)}
	w.Merge(remembered)
	return w
}

// Known returns a copy of the commit witness counters that this node knows.
func (w *Witness) Known() Witnessed {
	w.mu.Lock()
	defer w.mu.Unlock()
	return Witnessed{Generation: w.known.Generation, Values: maps.Clone(w.known.Values)}
}

// Merge adds the commit counters that another node has witnessed. If they belong to a higher generation, it first
// discards all of its own. The recovery that raised the generation has accepted that older commits may be lost.
func (w *Witness) Merge(other Witnessed) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if other.Generation < w.known.Generation || other.Generation == 0 {
		return
	}
	if other.Generation > w.known.Generation {
		w.known = Witnessed{Generation: other.Generation, Values: map[string]WitnessValue{}}
	}
	for node, v := range other.Values {
		if v.Value > w.known.Values[node].Value {
			w.known.Values[node] = v
		}
	}
}

// Committed returns a channel that is signalled when a write by this node has advanced the commit
// counters. The receiver should save the new counters to disk.
func (w *Witness) Committed() <-chan struct{} { return w.changed }

// own returns the arguments for the SQL function coordination.assert_witness. They are this node's id,
// the recovery generation, and the last value of this node's commit witness that PostgreSQL acknowledged.
func (w *Witness) own() (node string, generation, value int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.node, int64(w.known.Generation), w.known.Values[w.node].Value
}
