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

// WitnessValue is a value of a node's counter in coordination.witness that PostgreSQL has
// acknowledged. A server with a lower value has lost commits.
type WitnessValue struct {
	Value int64     `json:"value"`
	At    time.Time `json:"at"` // by the database's clock
}

// Witnessed lists the counter values that a database must have reached to be accepted. Nodes exchange it and keep it on
// disk as JSON.
type Witnessed struct {
	Generation fsm.Generation          `json:"generation"`       // Generation is the database's recovery generation, or 0 until it is known.
	Values     map[string]WitnessValue `json:"values,omitempty"` // Values is keyed by node ID.
}

// Witness holds the counter values that a node knows PostgreSQL to have committed. A Store with a
// Witness refuses any server that lacks one of them. It is safe for concurrent use.
type Witness struct {
	node     string
	askPeers func(context.Context)
	changed  chan struct{}

	mu    sync.Mutex
	known Witnessed
}

// NewWitness returns a node's witness, starting from its saved values. askPeers is called before a new or restarted
// server is trusted. It must Merge the other nodes' values, and return promptly.
func NewWitness(node fsm.NodeID, remembered Witnessed, askPeers func(context.Context)) *Witness {
	w := &Witness{node: node.String(), askPeers: askPeers, changed: make(chan struct{}, 1)}
	w.Merge(remembered)
	return w
}

// Known returns a copy of the current values.
func (w *Witness) Known() Witnessed {
	w.mu.Lock()
	defer w.mu.Unlock()
	return Witnessed{Generation: w.known.Generation, Values: maps.Clone(w.known.Values)}
}

// Merge adds another node's commit counter values. If they belong to a higher generation, all earlier values are discarded, because the recovery that raised
// the generation has accepted the loss of those commits.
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

// Committed returns a channel that signals when the commit counters have advanced after a write of this node. The new values should then be saved to disk.
func (w *Witness) Committed() <-chan struct{} { return w.changed }

// own returns this node's id, the recovery generation and the last acknowledged value of this node's commit counter. They are the arguments of
// the SQL function coordination.assert_witness.
func (w *Witness) own() (node string, generation, value int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.node, int64(w.known.Generation), w.known.Values[w.node].Value
}
