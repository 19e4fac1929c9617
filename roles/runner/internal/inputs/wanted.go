// This file tracks which base source trees the agent should unpack ahead of the next job, and whether the agent is idle and has time for that.

package inputs

import (
	"context"
	"sync"

	"github.com/forgeyard/forgeyard/roles/artifact/model"
)

// wantedTree is a request to unpack a base source archive ahead of the next job, because an earlier
// job has used that archive. The field "bytes" is its approximate unpacked size.
type wantedTree struct {
	base  model.Digest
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

// want queues a source tree to be unpacked in advance. The queue holds at most "slots" entries, and drops the oldest.
func (p *preparations) want(tree wantedTree, slots int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.wanted = append(p.wanted[max(0, len(p.wanted)+1-slots):], tree)
}

// next dequeues the most recently requested source tree to unpack in advance. It returns false if the queue is
// empty, or if a job is running or has just finished. `interrupt` is saved, and is called when the next job starts.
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
