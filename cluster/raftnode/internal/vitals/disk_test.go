// This file tests when a disk counts as hung or failed.

package vitals

import (
	"errors"
	"io/fs"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDiskProbesDetectFullAndHungDisks(t *testing.T) {
	quick, slow := Probe{Took: time.Millisecond}, Probe{Took: time.Minute}
	full := Probe{Err: errors.Join(&fs.PathError{Op: "write", Path: "probe", Err: syscall.ENOSPC})}
	healthy, hung := DiskHealth{}, DiskHealth{State: DiskHung}
	require.Equal(t, healthy, hung.Next(quick, time.Second))
	require.Equal(t, healthy, healthy.Next(slow, 0), "the process was paused during the probe")
	require.Equal(t, hung, healthy.Next(quick, 5*time.Second))
	require.Equal(t, hung, hung.Next(slow, 0))

	require.Empty(t, healthy.Describe())
	require.Equal(t, "a write to its disk has not finished within 4s", hung.Describe())
	require.Equal(t, "a write to its disk has failed: no space left on device", healthy.Next(full, 0).Describe())
}
