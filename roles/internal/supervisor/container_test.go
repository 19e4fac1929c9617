// This file tests how the keeper infers a container's state from which of the container's files are locked.

package supervisor

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestFileLocksTrackSupervisorAndContainerLiveness(t *testing.T) {
	for name, c := range map[string]struct {
		lock                   int
		supervised, hasProcess bool
	}{
		"nobody":            {lock: syscall.LOCK_UN},
		"the first process": {lock: syscall.LOCK_SH, hasProcess: true},
		"the supervisor":    {lock: syscall.LOCK_EX, supervised: true, hasProcess: true},
	} {
		f, err := os.Create(filepath.Join(t.TempDir(), "locked"))
		require.NoError(t, err)
		require.NoError(t, syscall.Flock(int(f.Fd()), c.lock))
		require.Equal(t, c.supervised, HoldsLifeline(f.Name()), name)
		require.Equal(t, c.hasProcess, HasFirstProcess(f.Name()), name)
		require.NoError(t, f.Close())
	}
	require.False(t, HasFirstProcess(filepath.Join(t.TempDir(), "missing")))
}
