// This file tracks which trees are worth preparing, and whether the agent is idle.

package inputs

import (
	"context"
	"sync"

	"github.com/forgeyard/forgeyard/roles/artifact"
)

// wantedTree is a base that a job has used, with its approximate unpacked size.
type wantedTree struct {
	base  artifact.Digest
	bytes int64
}

// preparations knows which trees are wanted, and whether a job runs.
type preparations struct {
	idle chan struct{} // the last job has ended, and a tree is wanted

	mu        sync.Mutex
	wanted    []wantedTree // the newest is last
	jobs      int
	interrupt context.CancelFunc // cancels the latest preparation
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

// want requests a tree. At most one request for each slot is kept.
func (p *preparations) want(tree wantedTree, slots int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.wanted = append(p.wanted[max(0, len(p.wanted)+1-slots):], tree)
}

// next takes the newest wanted tree, unless a job runs or has just ended. The next job calls interrupt.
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
