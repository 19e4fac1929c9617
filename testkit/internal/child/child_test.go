// A started process lives on, whichever threads of the test binary end.

package child

import (
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// endThreads ends the threads that are free for goroutines: the runtime discards a thread whose goroutine returns while locked to it.
func endThreads() {
	for range 10 {
		var locked, returned sync.WaitGroup
		locked.Add(20)
		for range 20 {
			returned.Go(func() {
				runtime.LockOSThread()
				locked.Done()
				locked.Wait()
			})
		}
		returned.Wait()
	}
}

func TestProcessSurvivesTheEndOfOtherThreads(t *testing.T) {
	for range 10 { // the main thread never ends, so one start could pass by chance
		var out strings.Builder
		cmd := exec.Command("cat")
		cmd.Stdout = &out
		in, err := cmd.StdinPipe()
		require.NoError(t, err)
		ended, err := Start(cmd)
		require.NoError(t, err)

		endThreads()

		_, err = in.Write([]byte("alive"))
		require.NoError(t, err)
		require.NoError(t, in.Close())
		<-ended
		require.True(t, cmd.ProcessState.Success(), "%s", cmd.ProcessState)
		require.Equal(t, "alive", out.String())
	}
}

func TestStartReportsAMissingProgram(t *testing.T) {
	_, err := Start(exec.Command("no-such-program"))
	require.ErrorIs(t, err, exec.ErrNotFound)
}
