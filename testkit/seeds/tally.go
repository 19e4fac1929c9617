// This file counts the faults and effects that actually occurred.

package seeds

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
)

// These names are used in the fault counts that testkit/record keeps. suite names this test suite, and
// aSeed is the entry that counts whole simulation runs.
const (
	suite = "seeds"
	aSeed = "a seed"
)

// Tally counts faults and effects by kind. Network conditions and partitions are counted in packets, disk faults in writes, and everything else in occurrences.
type Tally struct {
	mu    sync.Mutex
	count map[Kind]int
}

// NewTally returns an empty tally.
func NewTally() *Tally { return &Tally{count: map[Kind]int{}} }

// Add adds n to the count of a kind of fault.
func (t *Tally) Add(kind Kind, n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.count[kind] += n
}

// Counts returns a copy of the counts so far, by kind.
func (t *Tally) Counts() map[Kind]int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.count)
}

// Missing lists, in order, the kinds in the map wanted that never happened.
func (t *Tally) Missing(wanted map[Kind]int) (missing []Kind) {
	have := t.Counts()
	for kind, n := range wanted {
		if n > 0 && have[kind] == 0 {
			missing = append(missing, kind)
		}
	}
	slices.Sort(missing)
	return missing
}

// String formats the non-zero counts of faults and effects, one per line.
func (t *Tally) String() string {
	var b strings.Builder
	counts := t.Counts()
	for _, kind := range slices.Concat(Kinds(), Effects()) {
		if n := counts[kind]; n > 0 {
			fmt.Fprintf(&b, "  %-20s  %d\n", kind, n)
		}
	}
	return b.String()
}
