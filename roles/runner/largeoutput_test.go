// This test covers, in virtual time, outputs that a daemon is slow to store after it has received them.

package runner_test

import (
	"context"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner"
)

// A daemon stores a large output only after receiving all of it, so the agent's timeout grows with the size. A slow
// daemon gets the output once, and a hung one still times out.
func TestUploadTimeoutGrowsWithTheSizeOfTheOutput(t *testing.T) {
	t.Parallel()
	content := make([]byte, 16<<20) // The content must be incompressible.
	_, _ = rand.NewChaCha8([32]byte{}).Read(content)
	for name, c := range map[string]struct {
		slow []time.Duration
		puts int
	}{
		"slow store": {[]time.Duration{33 * time.Second}, 1},
		"hung store": {[]time.Duration{time.Hour}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newMemoryStore()
				w.slow = c.slow
				o := order("l1", 1, 1)
				o.Outputs, o.Timeout = []runner.Output{{Name: "x", Path: "x"}}, time.Minute
				carried := carry(t, t.TempDir(), w, runner.ExecutorFunc(func(_ context.Context, tk runner.Task, _ io.Writer) runner.Exit {
					require.NoError(t, os.WriteFile(filepath.Join(tk.Dir, "x"), content, 0o600))
					return exit(0)
				}))
				carried.begin(o)
				for {
					m, err := carried.Receive(t.Context())
					require.NoError(t, err)
					if m.Complete != nil {
						require.Equal(t, runner.Succeeded, m.Complete.Outcome, m.Complete.Reason)
						break
					}
				}
				w.locked(func() { require.Equal(t, c.puts, w.puts) })
				carried.stop()
			})
		})
	}
}
