// This file implements forgeyard fleet backup --resume.

package relocate

import (
	"context"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/apply"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/revive"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// Resume gives the move up. It starts the daemons and the environments again, and turns off their maintenance pages.
// It reports whether the backups show that another server has restored the fleet.
func (m *Move) Resume(ctx context.Context, confirm Confirm) (hasSuccessor bool, _ error) {
	err := operation.Operation[*successor, []string]{
		Lock: m.fleet.Lock,
		Observe: func(ctx context.Context) (*successor, error) {
			s, err := m.successor(ctx)
			if err != nil {
				m.fleet.Note("warning: the backup repository cannot be read to check whether another server has restored this fleet: %v", err)
			}
			hasSuccessor = s != nil
			return s, nil
		},
		Plan: func(s *successor) ([]string, error) { return dangersOfResuming(m.fleet.Folder.Dir, m.last.Phase(), s) },
		Confirm: func(_ context.Context, dangers []string) error {
			if len(dangers) == 0 {
				return nil
			}
			return confirm(dangers)
		},
		Steps: func([]string) []operation.Step {
			return []operation.Step{
				{Name: "switch-daemons-on", Do: apply.SwitchDaemons(m.fleet, plan.SwitchOn).Run},
				{Name: "outdate-snapshot", Do: m.outdateSnapshot},
				{Name: "start-environments", Do: m.startEnvironments},
			}
		},
	}.Run(ctx)
	return hasSuccessor, err
}

// dangersOfResuming returns what the operator must confirm before the move of the folder dir is given up.
func dangersOfResuming(dir string, phase setup.MovePhase, s *successor) ([]string, error) {
	const loss = "; whatever is written there is missing here, and both servers would run the workers and the backups"
	switch {
	case phase == setup.Serving:
		return nil, plan.ErrBlocked.Because("the folder %s has no final backup (--last) to undo", dir).
			Hinted("use the same fleet folder that you used for forgeyard fleet backup --last")
	case phase == setup.Closing:
		return nil, nil
	case s == nil: // A restore may be in progress, and not have taken its first backup yet.
		return []string{"a new server may be restoring this fleet" + loss}, nil
	}
	return []string{s.String() + loss}, nil
}

// outdateSnapshot forgets the final backup and takes a newer one, before the applications write again.
func (m *Move) outdateSnapshot(ctx context.Context) error {
	last := *m.last
	last.Complete, last.Snapshot = false, ""
	if err := m.save(last); err != nil {
		return err
	}
	if _, err := (installer.Backups{Fleet: m.fleet}).Take(ctx); err != nil && ctx.Err() == nil {
		m.fleet.Note("warning: the fleet's backup has failed, so a restore may use the earlier final backup, and assume that this fleet has stopped: %s",
			envops.Explain(err))
	}
	return nil
}

func (m *Move) startEnvironments(ctx context.Context) error {
	var failure error
	var left revive.Recovery
	err := m.fleet.WithSession(func(s installer.Session) error {
		if err := revive.AllowChanges(ctx, s, *m.last); err != nil {
			return err
		}
		list, err := s.Settle(ctx)
		if err != nil {
			return err
		}
		if failure = revive.Run(ctx, s, revive.Resume(list, *m.last).Revivals, func(string) error { return nil }); failure != nil {
			list, err = s.List(ctx)
			left = revive.Resume(list, *m.last)
		}
		return err
	})
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case err != nil:
		return installer.ErrHost.Wrap(err, "").Hinted("repeat forgeyard fleet backup --resume")
	}
	// Delete the record that the fleet is moving to another server, even if a step above failed. While the
	// record exists, it blocks commands that the operator may need for repairs.
	if err := m.fleet.Folder.Backup().ForgetLast(); err != nil {
		return err
	}
	if err := (installer.Backups{Fleet: m.fleet}).StoreFolder(ctx); err != nil || failure == nil {
		return err
	}
	return installer.ErrHost.Because("the fleet runs again, but not all environments do: %s", envops.Explain(failure)).
		Hinted("see: forgeyard env list; then run the remaining commands: %s", strings.Join(append(left.Commands(), "forgeyard cluster doctor"), "; "))
}
