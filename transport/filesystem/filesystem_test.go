// This file tests which folders count as one file system.

package filesystem

import (
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

func TestSubvolumesHaveTheDeviceOfTheirMount(t *testing.T) {
	const mounts = `29 1 0:27 /@ / rw - btrfs /dev/vda2 rw
30 29 0:27 /@var /var rw - btrfs /dev/vda2 rw
31 30 0:40 / /var/my\040data rw - btrfs /dev/vdb rw
32 29 0:41 / /srv rw - btrfs /dev/vdc rw
33 32 0:42 / /srv rw - btrfs /dev/vdd rw
`
	for path, minor := range map[string]uint32{"/": 27, "/var/lib": 27, "/var/my data/db": 40, "/var/my database": 27, "/srv": 42} {
		device, found := mountedDevice(mounts, path)
		require.True(t, found, path)
		require.Equal(t, unix.Mkdev(0, minor), device, path)
	}
	_, found := mountedDevice(mounts, "")
	require.False(t, found)
}
