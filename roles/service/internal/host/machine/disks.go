// This file measures free disk space, and keeps a reserve that lets `env exec` start a container on a full disk.

package machine

import (
	"crypto/rand"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/space"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/filesystem"
)

// Disk measures the file system that holds dir. The result device is the same for all folders of one file system.
func (m *Machine) Disk(dir string) (d model.Disk, device uint64, err error) {
	var system unix.Statfs_t
	if device, err = filesystem.Device(dir); err == nil {
		err = unix.Statfs(dir, &system)
	}
	// Exclude the blocks reserved for root from both Free and Size, because services cannot use them.
	block := int64(system.Bsize)
	d = model.Disk{Path: dir, Free: int64(system.Bavail) * block, Size: int64(system.Blocks-system.Bfree+system.Bavail) * block}
	d.FreeInodes, d.Inodes, d.ID = int64(system.Ffree), int64(system.Files), filesystem.ID(device)
	return d, device, err
}

// SystemFolders returns the folders in which the fleet's other programs and the system usually keep their large files.
func (m *Machine) SystemFolders() []space.Part {
	return []space.Part{
		space.Folder(model.ContentPackages, "/var/cache/apt/archives"),
		space.Folder(model.ContentJournal, "/var/log/journal"),
		space.Folder(model.ContentDaemon, "/var/lib/forgeyard"),
		space.Folder(model.ContentPostgres, "/var/lib/postgresql"),
		space.Folder(model.ContentStore, "/var/lib/forgeyard-store"),
		space.Folder(model.ContentAgent, "/var/lib/forgeyard-agent"),
	}
}

// ImageStore returns the folder of the container runtime's images; "" until the keeper has used a runtime.
func (m *Machine) ImageStore() string {
	c := &m.containers
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.found == nil {
		return ""
	}
	return c.found.Store()
}

const (
	// reserveSize is the disk space that the keeper keeps in reserve. It is enough to start one container,
	// including the files that the runtime writes.
	reserveSize = 16 << 20
	// roomForReserve is how much disk space must be free before the keeper writes a copy of its binary and the file
	// that reserves space for emergencies. On a fuller disk, these files could take space that a service needs.
	roomForReserve = 192 << 20
)

// useReserve manages a file that reserves disk space, so that an operator can clean up a full disk with `env exec`.
// Unlike a plain process, a container needs free space to start. useReserve is called before a container is started or
// adopted. It creates the file if there is room, and deletes it if the disk is full and the container is for `env exec`.
func (m *Machine) useReserve(purpose process.Purpose) {
	file := filepath.Join(m.dir, "reserve")
	switch free, err := m.DiskFree(m.dir); {
	case err != nil:
	case free < reserveSize && purpose == process.Exec:
		_ = os.Remove(file) // Free the reserved disk space. The error is ignored, because an earlier command may already have deleted the file.
	case free > roomForReserve:
		// Create the launcher now, while the disk has room. The launcher is a copy of this binary that is needed
		// to start containers. It may be missing if the keeper has started no container since it was upgraded.
		if _, err = m.containers.launchers.Prepare(m.dir); err == nil && !exists(file) {
			err = os.WriteFile(file, incompressible(reserveSize), 0o600)
		}
		if err != nil {
			m.log.Warn("cannot reserve space for env exec", "err", err)
		}
	}
}

// incompressible returns random bytes, which take their full size even on a file system that compresses.
func incompressible(size int) []byte {
	data := make([]byte, size)
	rand.Read(data)
	return data
}
