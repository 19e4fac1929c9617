// This test checks that the grace period does not outlast a task's lease.

package executor

import (
	"context"
	"errors"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// firstWrite is a writer that closes its "up" channel on the first write.
type firstWrite struct {
	once sync.Once
	up   chan struct{}
}

func (w *firstWrite) Write(p []byte) (int, error) {
	w.once.Do(func() { close(w.up) })
	return len(p), nil
}

// A task that loses its lease must be killed at once. If it got a grace period and ignored SIGTERM, it
// could still be running when the job's next attempt starts.
func TestTaskIsKilledWithoutGraceWhenItsLeaseIsLost(t *testing.T) {
	for _, why := range []error{ErrDeadline, ErrDropped} {
		ctx, cancel := context.WithCancelCause(t.Context())
		out := &firstWrite{up: make(chan struct{})}
		ended := make(chan Exit, 1)
		go func() {
			ended <- Process{Supervisor: []string{os.Args[0], "supervise"}, Grace: time.Hour}.Run(ctx, Task{
				Steps: []model.Step{{Argv: []string{"sh", "-c", "trap '' TERM; echo up; while :; do sleep 0.1; done"}}}, Dir: t.TempDir(),
			}, out)
		}()
		<-out.up
		cancel(errors.Join(why))
		require.Equal(t, "killed", (<-ended).Signal, why)
	}
}
