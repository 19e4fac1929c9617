// This file has the two ways in which restored data takes the place of the live data.

package data

import (
	"context"
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/home"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// switchLimit limits a step of a [renameSwitch].
const switchLimit = 2 * time.Minute

// folderSwitch swaps the folders of the volumes. Only the environment's loop calls its methods.
type folderSwitch struct {
	folder folder.Folder
	loop   *eventloop.Loop
	// problem says why a swap can be neither finished nor undone, or is "".
	problem string
}

// advance does what the home.Permit requires: it swaps in the restored volumes, makes that permanent, or undoes it.
func (s *folderSwitch) advance(host *home.Host, file *recordFile, a home.Activity) (effects Effects) {
	var err error
	switch host.Permit(a).Swap {
	case home.SwapBegin:
		host.Swap = a.Restore
		if err := volumes.Swap(s.folder, a.Restore); err != nil {
			effects.FailRestore = fmt.Sprintf("the volumes cannot be swapped: %v", err)
		}
		s.loop.Again()
		return effects
	case home.SwapKeep:
		if err = file.save(host.Record); err == nil {
			effects.DropBase, err = true, volumes.Keep(s.folder, host.Swap)
		}
	case home.SwapUndo:
		err = volumes.Undo(s.folder)
	default:
		return effects
	}
	if err != nil {
		s.problem = fmt.Sprintf("the restore cannot be finished or undone: %v", err)
		s.loop.WakeAt(time.Now().Add(time.Second))
		return effects
	}
	host.Swap, s.problem = "", ""
	s.loop.Again()
	return effects
}

// renameSwitch renames the two databases on a server elsewhere. Both of its methods may be repeated.
type renameSwitch struct{ restoreStep }

// commit gives the second database the application's name.
func (s renameSwitch) commit(ctx context.Context) (wire.RestoreOutcome, error) {
	return s.settle(ctx, s.db.Switch(s.RestoreStep))
}

// cancel drops the second database, unless it has that name by now.
func (s renameSwitch) cancel(ctx context.Context) (wire.RestoreOutcome, error) {
	return s.settle(ctx, s.db.Drop(s.RestoreStep))
}

func (s renameSwitch) settle(ctx context.Context, argv []string) (outcome wire.RestoreOutcome, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, switchLimit, fmt.Errorf("it did not end within %s", switchLimit))
	defer cancel()
	said, err := s.run(ctx, argv)
	if err != nil {
		return wire.RestoreOutcome{Interrupted: ctx.Err() != nil}, err
	}
	outcome.Switched, outcome.Warning, err = dumps.ReadSwitched(said)
	if outcome.Switched && s.Loaded.Old != 0 {
		outcome.Aside = s.db.Aside(s.Rollout)
	}
	return outcome, err
}
