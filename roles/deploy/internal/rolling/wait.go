// This file defines the conditions under which a rolling deployment waits without a timeout.

package rolling

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
)

// waitError explains why a deployment step cannot proceed yet. The time spent waiting does not count against the step's timeout.
type waitError struct{ error }

// knownAction reports whether this binary knows a step's action. A newer Forgeyard version may have stored an unknown one.
func knownAction(a model.Action) bool {
	return slices.Contains([]model.Action{
		model.Stage, model.Drain, model.Replace, model.Verify, model.Restore, model.VerifyRestore, model.Undrain, model.Done,
	}, a)
}

func errUnknownAction(s model.RollingStep) error {
	return waitError{fmt.Errorf("this binary does not know the step %q of %s, so the deployment waits; "+
		"move the leadership to a daemon that runs the newer Forgeyard version (forgeyard cluster transfer-leader), or run: forgeyard deploy abort",
		s.Action, s.Name)}
}

func errNoSpareVoter(s model.RollingStep, unsafe error) error {
	return waitError{fmt.Errorf("%s will be restored once it can be stopped without losing the quorum: %w", s.Name, unsafe)}
}

// maintenance returns a waitError if cluster maintenance forbids draining or replacing nodes.
func (l *Strategy) maintenance() error {
	if m := l.cfg.Fleet.View().Maintenance; access.Deployment.BlockedBy(m) {
		return waitError{fmt.Errorf("the cluster is in maintenance: %s; the deployment continues when that ends", m)}
	}
	return nil
}

// wait restarts the step's timeout, logs the reason once, and returns the delay before the next check.
func (l *Strategy) wait(reason error) time.Duration {
	l.timer.began = l.cfg.Now()
	if !l.timer.waited {
		l.timer.waited = true
		l.cfg.Logger.Warn("the rolling deployment waits", "target", l.timer.target, "reason", reason)
	}
	return pausedPoll
}

// Waiting returns the reason why a rolling deployment is waiting, according to this daemon, or "" if it is not. It is safe for concurrent use.
func (l *Strategy) Waiting(ctx context.Context, t model.Target) string {
	if t.State != model.Rolling {
		return ""
	}
	s := model.RollingStep{Action: model.Done}
	if n := len(t.RollingSteps); n > 0 {
		s = t.RollingSteps[n-1]
	}
	var reason error
	switch s.Action {
	case model.Stage, model.Drain, model.Replace, model.Done:
		reason = l.maintenance()
	case model.Restore:
		if unsafe := l.canStop(ctx, s.Node); unsafe != nil {
			reason = errNoSpareVoter(s, unsafe)
		}
	}
	if !knownAction(s.Action) {
		reason = errUnknownAction(s)
	}
	if reason == nil {
		return ""
	}
	return reason.Error()
}
