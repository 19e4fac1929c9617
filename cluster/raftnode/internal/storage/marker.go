// This file stores two records: the node's identity (the marker), and the Raft position that it has reached (the high-water
// mark). Both are kept outside the Raft directory, so they reveal if that directory was emptied or replaced by an older copy.

package storage

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/seal"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

const (
	MarkerFile = "raft-marker.json"
	MarkFile   = "raft-high-water.json"
)

// marker records which cluster and node a log store belongs to. It is written once, after the store was created.
type marker struct {
	Cluster fsm.ClusterID `json:"cluster_id"`
	Node    fsm.NodeID    `json:"node_id"`
	Created time.Time     `json:"created"`
}

// Mark is a term and an applied index that the log store is known to have reached. It is never ahead of what is on disk.
type Mark struct {
	Term    uint64 `json:"term"`
	Applied uint64 `json:"applied_index"`
}

// readMarker reads the file that records which node owns the Raft store. It returns false if that file does not exist yet.
func readMarker(dir string) (marker, bool, error) {
	var m marker
	ok, err := ReadSealed(filepath.Join(dir, MarkerFile), &m)
	return m, ok, err
}

func writeMarker(dir string, self cluster.Identity, now time.Time) error {
	return WriteSealed(filepath.Join(dir, MarkerFile), marker{Cluster: self.Cluster, Node: self.Node, Created: now.UTC()})
}

// HighWater keeps the node's highest Raft term and applied index in a file. A new term is written at once, so that the node cannot vote twice in one
// term. The applied index is written only by Flush. The mutex mu is never held during a disk write, so applying a log entry never waits for the disk.
type HighWater struct {
	path    string
	existed bool // whether the file existed when it was opened

	turn    chan struct{} // the write lock; its capacity is 1
	Writing func()        // called before a write, so that a test can simulate a hung disk

	mu      sync.Mutex
	current Mark
	written Mark // the mark that is on disk; changed only while the lock "turn" is held
}

// createHighWater writes the initial high-water mark (term and applied index) for an empty log store, unless the file already exists.
func createHighWater(dir string) error {
	path := filepath.Join(dir, MarkFile)
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return WriteSealed(path, Mark{})
}

func openHighWater(dir string) (*HighWater, error) {
	h := &HighWater{path: filepath.Join(dir, MarkFile), turn: make(chan struct{}, 1), Writing: func() {}}
	var err error
	if h.existed, err = ReadSealed(h.path, &h.written); err != nil {
		return nil, err
	}
	h.current = h.written
	return h, nil
}

func (h *HighWater) Load() Mark {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.current
}

func (h *HighWater) RaiseTerm(term uint64) error {
	h.mu.Lock()
	h.current.Term = max(h.current.Term, term)
	durable := term <= h.written.Term
	h.mu.Unlock()
	if durable {
		return nil
	}
	return h.Flush()
}

func (h *HighWater) RaiseApplied(index uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.current.Applied = max(h.current.Applied, index)
}

// Flush saves the current high-water mark to disk, after any write in progress has finished.
func (h *HighWater) Flush() error {
	h.turn <- struct{}{}
	defer func() { <-h.turn }()
	h.mu.Lock()
	next, was := h.current, h.written
	h.mu.Unlock()
	if next == was {
		return nil
	}
	h.Writing()
	if err := WriteSealed(h.path, next); err != nil {
		return fmt.Errorf("record the Raft term and applied index: %w", err)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.written = next
	return nil
}

// ReadSealed decodes a file whose second line is the checksum of its first. It returns false if the file does not
// exist.
func ReadSealed(path string, into any) (bool, error) {
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	text, sealed, err := seal.Open(b)
	if err != nil || !sealed {
		return false, fmt.Errorf("%s: %w", path, errUnsealed)
	}
	if err := json.Unmarshal(text, into); err != nil {
		return false, fmt.Errorf("%s: %w", path, err)
	}
	return true, nil
}

func WriteSealed(path string, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return atomicfile.WriteOwned(path, seal.Add(text))
}

// HadState reports whether the node with this identity directory has ever had a Raft store.
func HadState(identityDir string) bool {
	_, found, err := readMarker(identityDir)
	return found || err != nil
}
