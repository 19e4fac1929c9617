// This file manages the networks that keep the containers of tasks apart under Docker, whose default bridge all containers share.
//
// A network serves one task at a time and is then used again, because creating one costs as much as a short job.

package executor

import (
	"context"
	"crypto/sha256"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
)

// networks tracks which of the agent's numbered Docker networks are in use.
type networks struct {
	mu    sync.Mutex
	taken []bool
}

func (n *networks) take() (number int, release func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if number = slices.Index(n.taken, false); number < 0 {
		number, n.taken = len(n.taken), append(n.taken, false)
	}
	n.taken[number] = true
	return number, func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.taken[number] = false
	}
}

// giveNetwork assigns a dedicated container network to t, if the runtime requires one and t has none
// yet. Call the returned function after t's containers have been removed.
func (c *Containers) giveNetwork(ctx context.Context, t *Task) (release func(), err error) {
	if t.network != "" || !c.runtime.NeedsOwnNetwork() {
		return func() {}, nil
	}
	number, release := c.networks.take()
	work := filepath.Dir(t.Root)
	t.network = fmt.Sprintf("forgeyard-%.6x-%d", sha256.Sum256([]byte(work)), number)
	if err := c.runtime.EnsureNetwork(ctx, t.network, ownerLabel, work); err != nil {
		release()
		return nil, fmt.Errorf("the job's network cannot be created: %w", err)
	}
	return release, nil
}
