// When a disk counts as hung or failed.

package vitals

import (
	"errors"
	"io/fs"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDiskFault(t *testing.T) {
	quick, slow := Probe{Took: time.Millisecond}, Probe{Took: time.Minute}
	full := Probe{Err: errors.Join(&fs.PathError{Op: "write", Path: "probe", Err: syscall.ENOSPC})}
	require.Empty(t, DiskFault(quick, time.Second, true))
	require.Empty(t, DiskFault(slow, 0, false), "the process was paused during the probe")
	require.Contains(t, DiskFault(quick, 5*time.Second, false), "has not finished")
	require.Contains(t, DiskFault(slow, 0, true), "has not finished")
	require.Equal(t, "a write to its disk has failed: no space left on device", DiskFault(full, 0, false))
}
