// This file tests a volume on a disk of its own, whose free space the host reports.

package host_test

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestVolumeOnItsOwnDiskIsMeasured(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	volume := m.path("volumes", "db")
	require.NoError(t, os.MkdirAll(volume, 0o755))
	if err := syscall.Mount("tmpfs", volume, "tmpfs", 0, "size=1m"); err != nil {
		sample.Unavailable(t, "no small file system can be mounted: "+err.Error())
	}
	t.Cleanup(func() { require.NoError(t, syscall.Unmount(volume, syscall.MNT_DETACH)) })
	m.startKeeper()
	m.startLink()
	fill := []string{"sh", "-c", "cat /dev/zero >db/rows; exec sleep 600"}
	m.deploy(m.instance("1", "", model.Service{Run: fill, Volumes: map[string]string{"db": "db"}}, nil), 0)
	m.until("the disk is full", func() bool { return strings.Contains(m.output(5), "No space left") })

	m.stopLink() // a new session measures at once
	m.startLink()
	var disks []model.Disk
	m.until("the report of both disks", func() bool { m.with(func() { disks = m.disks }); return len(disks) == 2 && disks[1].Full() })
	require.Equal(t, m.dir, disks[0].Path)
	require.Empty(t, disks[0].Environments)
	require.Equal(t, volume, disks[1].Path)
	require.Equal(t, []string{shop}, disks[1].Environments)
}
