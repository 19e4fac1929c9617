// This test checks, in virtual time, that jobs that log continuously do not occupy all of an agent's streams.

package runner_test

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// Jobs that log continuously must not use up the agent's network streams, even with one such job per
// stream. Another job must still fetch its input and store its output, and all logs must be uploaded.
func TestNoisyLogsDoNotStarveOtherTransfers(t *testing.T) {
	t.Parallel()
	const chatty = 64
	synctest.Test(t, func(t *testing.T) {
		w := newMemoryStore()
		c := carry(t, t.TempDir(), w, runner.ExecutorFunc(func(ctx context.Context, tk runner.Task, out io.Writer) runner.Exit {
			if !strings.HasPrefix(tk.Lease, "chatty") {
				_, _ = io.WriteString(out, "made\n")
				return exitIf(os.Rename(filepath.Join(tk.Dir, "given"), filepath.Join(tk.Dir, "made")))
			}
			for ; ctx.Err() == nil; <-time.After(time.Second) {
				_, _ = io.WriteString(out, "more\n")
			}
			return runner.Exit{Signal: "killed"}
		}), func(cfg *runner.AgentConfig) { cfg.Slots = chatty + 1 })
		for i := range chatty {
			c.begin(order(fmt.Sprintf("chatty%d", i), 1, 1))
		}
		<-time.After(5 * time.Second) // Let the log uploads occupy as many streams as they are allowed.
		o := order("l1", 1, 1)
		o.Source, o.Timeout = w.keep(t, map[string]string{"given": "content"}), time.Minute
		o.Outputs = []model.Output{{Name: "made", Path: "made"}}
		c.begin(o)
		for {
			m, err := c.Receive(t.Context())
			require.NoError(t, err)
			require.Nil(t, m.Release, "it waited for its input until its time limit")
			if m.Complete != nil {
				require.Equal(t, model.Succeeded, m.Complete.Outcome, m.Complete.Reason)
				break
			}
		}
		<-time.After(10 * time.Second)
		w.locked(func() {
			require.True(t, w.final["l1"], "its log waits for them to end")
			require.Equal(t, "made\n", string(w.logs["l1"]))
			for i := range chatty {
				require.GreaterOrEqual(t, len(w.logs[fmt.Sprintf("chatty%d", i)]), 5*len("more\n"), "log %d", i)
			}
			require.Zero(t, w.repeats)
		})
		c.stop()
	})
}

func exitIf(err error) runner.Exit {
	if err != nil {
		return runner.Exit{Err: err}
	}
	return exit(0)
}
