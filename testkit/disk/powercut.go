// This file reconstructs a disk after a power cut. Synced data survives, and unsynced data is dropped, truncated or
// torn.

package disk

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Loss selects what happens to unsynced operations.
type Loss uint8

// These are the ways in which a simulated power cut can lose unsynced data.
const (
	Drop  Loss = iota // no unsynced operation survives
	Cut               // for each file and directory, the first few unsynced operations survive
	Tear              // Tear keeps random sectors of each unsynced write. For directories, it acts like Cut.
	Kinds             // how many kinds there are
)

func (l Loss) String() string { return [...]string{"drop", "cut", "tear"}[l] }

// sector is the unit that a disk writes whole.
const sector = 512

// PowerCut simulates a power cut after the given events, and writes the surviving files into the
// destination directory. It returns how many operations were lost, in whole or in part. As in POSIX, a
// file's name is durable only after its directory was synced. Syncing the file is not enough.
func PowerCut(to string, events []Event, loss Loss, rng *rand.Rand) (lost int, err error) {
	root := newDirectory()
	for _, e := range events {
		if err := root.apply(e); err != nil {
			return 0, err
		}
	}
	c := powerCut{loss: loss, rng: rng}
	err = c.write(to, root)
	return c.lost, err
}

// node is a file or a directory.
type node struct {
	entries, durable map[string]*node // a directory's current entries, and those synced to disk
	pending          []change         // directory changes since the last sync
	content          []byte
	writes           []Event // content changes since the last sync
}

// change is one atomic update of a directory's entries. A nil value removes the name. A rename within
// a directory is a single change with two entries.
type change map[string]*node

func newDirectory() *node { return &node{entries: map[string]*node{}, durable: map[string]*node{}} }

func (n *node) find(path string) (*node, error) {
	if path == "." {
		return n, nil
	}
	for _, name := range strings.Split(path, string(filepath.Separator)) {
		if n = n.entries[name]; n == nil {
			return nil, fmt.Errorf("the record has no %s", path)
		}
	}
	return n, nil
}

// alter sets the directory entry for path to the given node.
func (n *node) alter(path string, to *node) error {
	dir, err := n.find(filepath.Dir(path))
	if err != nil {
		return err
	}
	dir.change(change{filepath.Base(path): to})
	return nil
}

func (n *node) change(c change) {
	n.pending = append(n.pending, c)
	apply(n.entries, c)
}

func apply(entries map[string]*node, c change) {
	for name, to := range c {
		if to == nil {
			delete(entries, name)
		} else {
			entries[name] = to
		}
	}
}

func (n *node) apply(e Event) error {
	if e.Errno != 0 {
		return n.refused(e)
	}
	switch e.Op {
	case Create:
		return n.alter(e.Path, &node{})
	case Mkdir:
		return n.alter(e.Path, newDirectory())
	case Remove:
		return n.alter(e.Path, nil)
	}
	target, err := n.find(e.Path)
	if err != nil {
		return err
	}
	switch e.Op {
	case Write, Truncate:
		target.writes = append(target.writes, e)
	case Sync:
		for _, w := range target.writes {
			target.content = written(target.content, w)
		}
		target.writes, target.pending, target.durable = nil, nil, maps.Clone(target.entries)
	case Rename:
		if filepath.Dir(e.Path) != filepath.Dir(e.To) {
			return fmt.Errorf("%s: renaming across directories is not supported", e)
		}
		dir, err := n.find(filepath.Dir(e.Path))
		if err != nil {
			return err
		}
		dir.change(change{filepath.Base(e.Path): nil, filepath.Base(e.To): target})
	}
	return nil
}

// refused simulates the effect of a failed file system operation. As in real kernels, a failed fsync
// discards the file's unsynced writes, and a later successful fsync does not bring them back.
func (n *node) refused(e Event) error {
	if e.Op != Sync {
		return nil
	}
	target, err := n.find(e.Path)
	if err != nil {
		return err
	}
	target.writes = nil
	return nil
}

// written applies the write or truncation e to a file's content, and returns the result. It may modify content in place.
func written(content []byte, e Event) []byte {
	end := int(e.At) + len(e.Data)
	if e.Op == Truncate && end < len(content) {
		return content[:end]
	}
	if end > len(content) {
		content = append(content, make([]byte, end-len(content))...)
	}
	copy(content[e.At:], e.Data)
	return content
}

// powerCut writes the files that survive a simulated power cut.
type powerCut struct {
	loss Loss
	rng  *rand.Rand
	lost int
}

// kept returns how many of n unsynced operations survive the power cut. The number is random, or 0 in Drop mode.
func (c *powerCut) kept(n int) int {
	k := 0
	if c.loss != Drop {
		k = c.rng.IntN(n + 1)
	}
	c.lost += n - k
	return k
}

func (c *powerCut) write(path string, n *node) error {
	if n.entries == nil {
		return os.WriteFile(path, c.content(n), 0o600)
	}
	entries := maps.Clone(n.durable)
	for _, change := range n.pending[:c.kept(len(n.pending))] {
		apply(entries, change)
	}
	if err := os.MkdirAll(path, 0o700); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(entries)) { // sorted, so that the random draws do not depend on map order
		if err := c.write(filepath.Join(path, name), entries[name]); err != nil {
			return err
		}
	}
	return nil
}

func (c *powerCut) content(n *node) []byte {
	content := slices.Clone(n.content)
	if c.loss != Tear {
		for _, w := range n.writes[:c.kept(len(n.writes))] {
			content = written(content, w)
		}
		return content
	}
	for _, w := range n.writes {
		content = c.tear(content, w)
	}
	return content
}

// tear simulates a torn write: it applies only a random subset of the sectors of w to content.
func (c *powerCut) tear(content []byte, w Event) []byte {
	if w.Op == Truncate {
		if c.rng.IntN(2) == 0 {
			c.lost++
			return content
		}
		return written(content, w)
	}
	torn := false
	for at := int64(0); at < int64(len(w.Data)); {
		end := min((w.At+at)/sector*sector+sector-w.At, int64(len(w.Data)))
		if c.rng.IntN(2) == 0 {
			torn = true
		} else {
			content = written(content, Event{At: w.At + at, Data: w.Data[at:end]})
		}
		at = end
	}
	if torn {
		c.lost++
	}
	return content
}
