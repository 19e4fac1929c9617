// While no job runs, the agent unpacks a base again for each job that has lately used it.

package agent

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/runner/internal/prepared"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// prepareAfter is how long the agent must have been idle. The next job of a run comes sooner.
const prepareAfter = time.Second

// wantedTree is a base that a job has used, with about the room that it took.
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
	interrupt context.CancelFunc // of the latest preparation
}

// giveWay ends a preparation, and lets none begin until done is called. A job could change a tree before it is sealed.
func (p *preparations) giveWay() (done func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.jobs++; p.interrupt != nil {
		p.interrupt()
	}
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.jobs--; p.jobs == 0 && len(p.wanted) > 0 {
			select {
			case p.idle <- struct{}{}:
			default:
			}
		}
	}
}

// want remembers at most as many trees as there are slots.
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

// prepareTrees returns when ctx ends.
func (a *Agent) prepareTrees(ctx context.Context) {
	for {
		select {
		case <-a.preparations.idle:
		case <-ctx.Done():
			return
		}
		for more := backoff.Sleep(ctx, prepareAfter) == nil; more; {
			more = a.prepareNext(ctx)
		}
	}
}

func (a *Agent) prepareNext(ctx context.Context) (more bool) {
	ctx, interrupt := context.WithCancel(ctx)
	defer interrupt()
	tree, found := a.preparations.next(interrupt)
	if found {
		if err := a.prepare(ctx, tree); err != nil && ctx.Err() == nil {
			a.log.Debug("a tree was not prepared, so the next job unpacks its own", "base", tree.base, "err", err)
		}
	}
	return found && ctx.Err() == nil
}

func (a *Agent) prepare(ctx context.Context, tree wantedTree) error {
	stage := filepath.Join(a.cfg.Dir, spareDir)
	defer func() { a.warn("an unused tree could not be removed", a.workspaceAt(stage).remove()) }()
	if err := errors.Join(a.workspaceAt(stage).remove(), os.Mkdir(stage, 0o700)); err != nil {
		return err
	}
	if made, err := a.caches.MakeRoomForTree(tree.base, tree.bytes, stage); !made {
		return err
	}
	base, err := a.caches.Open(ctx, baseKey(tree.base), stage, false, func(string) error { return errors.New("its base is no longer kept") })
	if err != nil {
		return err
	}
	defer base.Close()
	dir := filepath.Join(stage, "tree")
	seal, err := prepared.Unpack(ctx, base, tree.base, dir, artifact.Limits{Bytes: min(a.cfg.Disk, archiveLimit)})
	if err = errors.Join(err, ctx.Err()); err != nil {
		return err
	}
	return a.caches.PutTree(tree.base, seal, dir, stage, a.cfg.Slots)
}
