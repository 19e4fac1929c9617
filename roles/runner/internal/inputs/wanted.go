// This file tracks which trees are worth preparing, and whether the agent is idle.

package inputs

import (
	"context"
	"sync"

	"github.com/forgeyard/forgeyard/roles/artifact"
)

// wantedTree is a request to unpack a base source archive in advance, because a job has used it. It includes the approximate unpacked size.
type wantedTree struct {
	base  artifact.Digest
	bytes int64
}

// preparations tracks which source trees should be unpacked in advance, and whether any job is running.
type preparations struct {
	idle chan struct{} // signalled when the last running job has ended and a tree is waiting to be prepared

	mu        sync.Mutex
	wanted    []wantedTree // the newest is last
	jobs      int
	interrupt context.CancelFunc // cancels the unpacking that was started last
}

func (p *preparations) pause() (resume func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.jobs++
	if p.interrupt != nil {
		p.interrupt()
	}
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.jobs--
		if p.jobs == 0 && len(p.wanted) > 0 {
			select {
			case p.idle <- struct{}{}:
			default:
			}
		}
	}
}

// want queues a tree for preparation. The queue keeps at most one request for each of the agent's job slots.
func (p *preparations) want(tree wantedTree, slots int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.wanted = append(p.wanted[max(0, len(p.wanted)+1-slots):], tree)
}

// next dequeues the source tree whose preparation was requested most recently. It returns false if there is
// none, or if a job is running or has just finished. The interrupt callback is called when the next job starts.
func (p *preparations) next(interrupt context.CancelFunc) (tree wantedTree, found bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	last := len(p.wanted) - 1
	if last < 0 || p.jobs > 0 || len(p.idle) > 0 {
		return tree, false
	}
	tree, p.wanted, p.interrupt = p.wanted[last], p.wanted[:last], interrupt
	return tree, true
}
