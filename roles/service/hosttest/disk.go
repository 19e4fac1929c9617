// This file implements the simulated machine's only file system.

package hosttest

import (
	"github.com/forgeyard/forgeyard/roles/service/internal/host/space"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (m *machine) Disk(dir string) (model.Disk, uint64, error) {
	free, err := m.DiskFree(dir)
	return model.Disk{Path: dir, Free: free, Size: 200 << 30}, 1, err
}

func (m *machine) ImageStore() string { return "" }

func (m *machine) SystemFolders() []space.Part { return nil }
