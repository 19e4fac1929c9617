// This file inspects this node's disk and the artifact store. It has to cope with calls to a hung file system, which no deadline can interrupt.

package doctor

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/roles/artifact"
)

// inspector runs at most one inspection at a time, so that a hung disk does not leak a goroutine for each request.
type inspector[T any] struct {
	mu      sync.Mutex
	running *inspection[T]
}

type inspection[T any] struct {
	done  chan struct{}
	facts T
}

// await waits for the running inspection and returns its result. It starts an inspection if none is
// running. If ctx is done first, it returns the fallback value `late`.
func (s *inspector[T]) await(ctx context.Context, start func(func()), inspect func() T, late T) T {
	s.mu.Lock()
	if s.running == nil {
		i := &inspection[T]{done: make(chan struct{})}
		s.running = i
		start(func() {
			defer func() { // This also runs after a panic, which start logs.
				s.mu.Lock()
				defer s.mu.Unlock()
				s.running = nil
				close(i.done)
			}()
			i.facts = inspect()
		})
	}
	current := s.running
	s.mu.Unlock()
	select {
	case <-current.done:
		return current.facts
	case <-ctx.Done():
		return late
	}
}

func (e *Examiner) machine(ctx context.Context) diagnosis.MachineFacts {
	late := diagnosis.MachineFacts{DataDir: e.host.DataDir, DiskError: "the disk did not answer within " + describeTimeout.Round(time.Millisecond).String()}
	return e.ownDisk.await(ctx, e.cfg.Go, func() diagnosis.MachineFacts { return Inspect(e.host.DataDir, e.cfg.Identity, e.cfg.AuthorityFile) }, late)
}

type storeFacts struct {
	space   diagnosis.Space
	problem string
	latency time.Duration
}

func (e *Examiner) inspectStore(ctx context.Context) storeFacts {
	if probed, isBucket := e.cfg.Site.BucketCondition(); isBucket {
		if probed.Health != nil {
			return storeFacts{problem: describeFailure(probed.Health)}
		}
		return storeFacts{latency: probed.Latency}
	}
	return e.store.await(ctx, e.cfg.Go, func() (facts storeFacts) {
		// Do not derive from this caller's context, because other callers may be waiting for the same result.
		ctx, cancel := context.WithTimeout(e.cfg.Running, AskTimeout)
		defer cancel()
		err := e.host.Blobs.Health(ctx)
		if err != nil {
			facts.problem = err.Error()
		}
		// Measure the space only if the store is usable or full, because an unmounted store's directory would show the space of another disk.
		if err == nil || errors.Is(err, artifact.ErrFull) {
			facts.space = measureSpace(e.cfg.Settings.StoreDir)
		}
		return facts
	}, storeFacts{problem: "no answer within " + describeTimeout.String()})
}

// describeFailure formats an S3 bucket's error. It appends the error's hint, unless that is only the generic one.
func describeFailure(err error) string {
	if failure, ok := errors.AsType[*cluster.Error](err); ok && failure.Hint != "" && failure.Hint != artifact.ErrUnavailable.Hint {
		return err.Error() + "; " + failure.Hint
	}
	return err.Error()
}
