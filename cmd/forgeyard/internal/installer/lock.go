// Only one command may change a fleet at a time. Two commands could each find that the quorum can spare a daemon, and together
// stop two.

package installer

import (
	"context"
	"errors"
	"slices"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
)

// Lock takes a lock on each reachable machine that runs a daemon. This also excludes a command that is run elsewhere from
// a copy of the fleet's folder. A lock is released when its connection closes, so a killed command leaves none behind.
func (fleet Fleet) Lock(ctx context.Context) (unlock func(), err error) {
	var held []func()
	unlock = func() {
		for _, release := range held {
			release()
		}
	}
	// Always lock in the same order, so that one of two concurrent commands gets all the locks.
	for _, host := range slices.Sorted(slices.Values(fleet.Folder.Hosts)) {
		switch release, err := fleet.Machines.Lock(ctx, host); {
		case err == nil:
			held = append(held, release)
		case errors.Is(err, machine.ErrBusy):
			// Fail only if another command holds the lock. Any other error is reported later, if this command needs the machine.
			unlock()
			return nil, plan.ErrBlocked.Because("another command is changing this fleet, and holds the lock on %s; no machine was changed", host).
				Hinted("repeat the command when the other command has finished")
		}
	}
	return unlock, nil
}

// Locked returns the Fleet for the commands that a command runs while it holds the lock itself.
func (fleet Fleet) Locked() Fleet {
	fleet.Machines = locked{fleet.Machines}
	return fleet
}

type locked struct{ machine.Machines }

func (locked) Lock(context.Context, string) (func(), error) { return func() {}, nil }
