// This file contains the notifier, a goroutine that converts view changes and a periodic timer into ticks for the
// actors.

package actors

import (
	"context"
	"runtime/pprof"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// startNotifier starts the notifier goroutine; stopNotifier cancels it and Stop waits for it. It never
// blocks on an actor, because a mailbox holds at most one tick.
func (s *System) startNotifier() {
	ctx, cancel := context.WithCancel(context.Background())
	s.stopNotifier = cancel
	trees, stopTrees := s.cfg.Trees.Changes()
	views, stopViews := s.cfg.Backend.Changes()
	s.work.Go(func() {
		pprof.SetGoroutineLabels(pprof.WithLabels(ctx, pprof.Labels(Label, pathRoot)))
		defer stopTrees()
		defer stopViews()
		s.notify(ctx, trees, views)
	})
}

func (s *System) notify(ctx context.Context, trees, views <-chan struct{}) {
	reload := tasks.NewTicker(s.cfg.Reload)
	defer reload.Stop()
	seen := map[fsm.Role]unassignable{}
	for {
		select {
		case <-ctx.Done():
			return
		case _, open := <-trees:
			if !open {
				trees = nil // The channel is closed, so rely on the periodic reload.
			}
			s.send(pathWatcher, &tick{})
		case _, open := <-views:
			if !open {
				views = nil
			}
			s.send(pathLeader, &tick{})
		case <-reload.C:
			s.warnUnassignable(seen)
			s.send(pathCoordination, &tick{})
			s.send(pathLeader, &tick{})
			s.send(pathWatcher, &tick{})
			if s.cfg.Reconciler != nil {
				s.send(pathReconciler, &tick{})
			}
		}
	}
}
