// The witness: what a node remembers, outside PostgreSQL, of the commits that PostgreSQL has acknowledged.

package store

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
)

// WitnessValue is one acknowledged value of a node's counter in coordination.witness.
type WitnessValue struct {
	Value int64     `json:"value"`
	At    time.Time `json:"at"` // by the database's clock
}

// Witnessed is what a database must hold to be used. Nodes exchange it and keep it on disk, as JSON.
type Witnessed struct {
	Generation fsm.Generation          `json:"generation"`       // 0: none is known yet
	Values     map[string]WitnessValue `json:"values,omitempty"` // by node id
}

// Witness holds a node's Witnessed. A Store with one refuses every server that lacks any of it. Safe for concurrent use.
type Witness struct {
	node     string
	askPeers func(context.Context)
	changed  chan struct{}

	mu    sync.Mutex
	known Witnessed
}

// NewWitness makes the witness of a node from what it remembered. askPeers must Merge what the other nodes know and
// return soon; it is called before a server is trusted that has just restarted or was not seen before.
func NewWitness(node fsm.NodeID, remembered Witnessed, askPeers func(context.Context)) *Witness {
	w := &Witness{node: node.String(), askPeers: askPeers, changed: make(chan struct{}, 1)}
	w.Merge(remembered)
	return w
}

// Known returns a copy of what is known now.
func (w *Witness) Known() Witnessed {
	w.mu.Lock()
	defer w.mu.Unlock()
	return Witnessed{Generation: w.known.Generation, Values: maps.Clone(w.known.Values)}
}

// Merge adds what another node knows. A higher generation voids all earlier values: its recovery has accepted their loss.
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

// Committed receives a value when the witness has advanced past work of this node, and so is worth saving.
func (w *Witness) Committed() <-chan struct{} { return w.changed }

// own is what assert_witness needs.
func (w *Witness) own() (node string, generation, value int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.node, int64(w.known.Generation), w.known.Values[w.node].Value
}
