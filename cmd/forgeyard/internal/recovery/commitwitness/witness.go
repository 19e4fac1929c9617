// Package commitwitness saves the latest commit counter that PostgreSQL has acknowledged, and shares
// it among the daemons. They use it to reject a PostgreSQL server that has lost commits.
package commitwitness

import (
	"context"
	"encoding/json"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/module"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// methodWitness is the RPC that asks a node for its commit witnesses (store.Witnessed). Nodes also send their witnesses with every latency probe.
const methodWitness = "witness"

const (
	askPeersTimeout = 300 * time.Millisecond
	// saveEvery is the minimum interval between saves of the commit witness. It is just under the roles'
	// one-second polling interval. An idle daemon can therefore save on each poll, without a separate timer.
	saveEvery = 900 * time.Millisecond
)

// Witness is this node's record of the latest commit that PostgreSQL has acknowledged.
type Witness struct {
	*store.Witness
	host atomic.Pointer[module.Host] // nil until the module is made
}

// Open reads the node's commit witness file from dataDir. It must be called before the database is
// opened, because the first connection is checked against the file.
func Open(dataDir string, self fsm.NodeID, log *slog.Logger) *Witness {
	known, err := Load(dataDir)
	if err != nil {
		log.Warn("the file that records PostgreSQL's last acknowledged commit is unreadable; the other nodes' copies are used instead", "error", err)
	}
	w := &Witness{}
	w.Witness = store.NewWitness(self, known, w.askPeers)
	return w
}

// askPeers fetches the other members' records of acknowledged commits. It skips a member that does not answer in time.
func (w *Witness) askPeers(ctx context.Context) {
	host := w.host.Load()
	if host == nil || host.Endpoint == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, askPeersTimeout)
	defer cancel()
	var wg tasks.Children
	for _, m := range host.Coordination.View().Members {
		if m.Node != host.Self.Node {
			wg.Go(func() {
				var text []byte
				if host.Endpoint.Call(ctx, m.Node, transport.FamilyControl, methodWitness, true, &text) == nil {
					w.Learn(text)
				}
			})
		}
	}
	wg.Wait()
}

// Learn merges another node's record of acknowledged commits, which is given as JSON.
func (w *Witness) Learn(text []byte) {
	var known store.Witnessed
	if json.Unmarshal(text, &known) == nil {
		w.Merge(known)
	}
}

// followGeneration resets the witness when a recovery has committed a new generation.
func (w *Witness) followGeneration(ctx context.Context) error {
	host := w.host.Load()
	changed, stop := host.Coordination.Changes()
	defer stop()
	w.askPeers(ctx) // Fetch the peers' commit counters, which may have advanced while this node was down.
	for {
		w.Merge(store.Witnessed{Generation: host.Coordination.View().Generation})
		select {
		case <-ctx.Done():
			return nil
		case _, open := <-changed:
			if !open {
				changed = nil
			}
		}
	}
}

// saveLoop writes the witness to disk. It runs as a separate service, so that a hanging disk blocks nothing else.
func (w *Witness) saveLoop(ctx context.Context) error {
	host := w.host.Load()
	var saved time.Time
	for failing := false; ctx.Err() == nil; {
		select {
		case <-ctx.Done():
		case <-w.Committed():
		}
		if rest := saveEvery - time.Since(saved); rest > 0 {
			select {
			case <-ctx.Done():
			case <-time.After(rest):
			}
		}
		saved = time.Now()
		err := save(host.DataDir, w.Known())
		actors.Report(ctx, err)
		if err != nil && !failing {
			host.Logger.Warn("the file that records PostgreSQL's last acknowledged commit could not be saved", "error", err)
		}
		failing = err != nil
	}
	return nil
}
