// This file saves home.json, the host's record of the environment's home. It also measures the old volumes that are kept after a restore.

package guard

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/home"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/repository"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// recordFile reads and writes home.json.
type recordFile struct {
	folder folder.Folder
	stored home.Record
}

func (f *recordFile) load() (_ home.Record, err error) {
	f.stored, err = repository.ReadHome(f.folder)
	return f.stored, err
}

// save writes r to disk durably, unless the file already holds the same record.
func (f *recordFile) save(r home.Record) error {
	if reflect.DeepEqual(r, f.stored) {
		return nil
	}
	text, _ := json.Marshal(r) // Marshal cannot fail for strings, numbers and a time
	if err := errors.Join(f.folder.Create(), atomicfile.WriteOwned(f.folder.Home(), text)); err != nil {
		return fmt.Errorf("the host cannot record which host holds the environment's data: %w", err)
	}
	f.stored = r
	return nil
}

// setAside measures the size of the old volume folders that are kept when a backup is restored. It
// measures again whenever the list of folders changes.
type setAside struct {
	paths []string
	job   *eventloop.Job[[]model.SetAside]
}

func (a *setAside) survey(loop *eventloop.Loop, paths []string) {
	if paths = paths[:min(len(paths), wire.MaxSetAside)]; !slices.Equal(paths, a.paths) {
		a.paths = paths
		a.job = eventloop.Start(loop, func(context.Context) (sizes []model.SetAside) {
			for _, path := range paths {
				sizes = append(sizes, model.SetAside{Path: path, Bytes: volumes.Size(path)})
			}
			return sizes
		})
	}
	if len(paths) > 0 {
		loop.WakeAt(time.Now().Add(workspace.SurveyEvery))
	}
}

func (a *setAside) sizes() []model.SetAside {
	if a.job == nil {
		return nil
	}
	return a.job.Result
}

// useMark is a file whose modification time tells a restarted keeper when the volumes were last in use. Failing to
// update the file is safe. At worst, a volume that the service emptied just before a crash is wrongly treated as lost.
type useMark struct {
	path    string
	written time.Time
	crash   time.Time // If the previous keeper crashed, crash is the latest time at which its processes may have used the volumes.
}

func (m *useMark) load() {
	if info, err := os.Stat(m.path); err == nil {
		// Estimate the time of the crash from the marker file's modification time. Add a margin, because the
		// file's last update may not have reached the disk.
		m.crash = info.ModTime().Add(2 * workspace.SurveyEvery)
	}
}

// set writes the marker file if the volumes are in use, and removes it otherwise. It is called after each scan of the volumes.
func (m *useMark) set(inUse bool) {
	exists := !m.written.IsZero() || !m.crash.IsZero()
	m.crash = time.Time{}
	switch {
	case inUse && time.Since(m.written) >= workspace.SurveyEvery/2:
		_ = os.WriteFile(m.path, nil, 0o600)
		m.written = time.Now()
	case !inUse && exists:
		_ = os.Remove(m.path)
		m.written = time.Time{}
	}
}
