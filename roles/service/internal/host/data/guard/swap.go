// This file lets restored volumes take the place of the live ones.

package guard

import (
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/home"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
)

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
