// This file contains the notifier, a goroutine that converts view changes and a periodic timer into ticks for the
// actors.

package actors

import (
	"context"
	"runtime/pprof"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// startNotifier starts the goroutine that notifies actors of role and view changes. stopNotifier cancels it, and
// Stop waits for it. The goroutine never blocks on an actor, because each mailbox holds at most one notification.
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
				trees = nil // Stop selecting on the closed channel. The periodic reload still picks up changes.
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
