// This file tests uploads of job outputs to a daemon that receives them but is slow to store them. It runs in virtual time.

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
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// The agent's upload timeout grows with the output's size, because a daemon starts storing an output only after
// receiving all of it. An upload to a slow daemon must not be repeated, but one to a hung daemon must still time out.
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
				o.Outputs, o.Timeout = []model.Output{{Name: "x", Path: "x"}}, time.Minute
				carried := carry(t, t.TempDir(), w, runner.ExecutorFunc(func(_ context.Context, tk runner.Task, _ io.Writer) runner.Exit {
					require.NoError(t, os.WriteFile(filepath.Join(tk.Dir, "x"), content, 0o600))
					return exit(0)
				}))
				carried.begin(o)
				for {
					m, err := carried.Receive(t.Context())
					require.NoError(t, err)
					if m.Complete != nil {
						require.Equal(t, model.Succeeded, m.Complete.Outcome, m.Complete.Reason)
						break
					}
				}
				w.locked(func() { require.Equal(t, c.puts, w.puts) })
				carried.stop()
			})
		})
	}
}
