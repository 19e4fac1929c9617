// This test checks which waits count against a job's timeout.

package runner_test

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// Time spent waiting for the artifact store, before or after the steps, does not count against the job's
// timeout. The job therefore survives a long outage without a second attempt. After an hour of waiting,
// the agent gives up the lease or reports an error. Steps that hang are still killed at the timeout.
func TestTransfersDoNotCountAgainstTheJobTimeout(t *testing.T) {
	sample.Long(t)
	t.Parallel()
	const limit = 10 * time.Second
	for name, c := range map[string]struct {
		// before and after are the lengths of the artifact store's outages around the job's steps, and runs is how long the steps take.
		before, after, runs time.Duration
		outcome             model.Outcome
		givenUp             bool
		reason              string
		ran                 int
	}{
		"input away for a while":  {before: 10 * time.Minute, runs: limit / 2, outcome: model.Succeeded, ran: 1},
		"output away for a while": {after: 10 * time.Minute, runs: limit / 2, outcome: model.Succeeded, ran: 1},
		"input stays away":        {before: 3 * time.Hour, givenUp: true, reason: "its source cannot be fetched: FY-CAS-001"},
		"output stays away":       {after: 3 * time.Hour, outcome: model.Errored, reason: "the output x cannot be stored: FY-CAS-001", ran: 1},
		"steps hang":              {runs: time.Hour, outcome: model.TimedOut, reason: "time limit", ran: 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newMemoryStore()
				away := func(d time.Duration) {
					if d > 0 {
						w.setDown(true)
						time.AfterFunc(d, func() { w.setDown(false) })
					}
				}
				o := order("l1", 1, 1)
				o.Source, o.Timeout = w.keep(t, map[string]string{"main": "x"}), limit
				o.Outputs = []model.Output{{Name: "x", Path: "x"}}
				ran := 0
				d := carry(t, t.TempDir(), w, runner.ExecutorFunc(func(ctx context.Context, tk runner.Task, _ io.Writer) runner.Exit {
					ran++
					require.NoError(t, os.WriteFile(filepath.Join(tk.Dir, "x"), nil, 0o600))
					select {
					case <-ctx.Done():
						return runner.Exit{Signal: "killed"}
					case <-time.After(c.runs):
					}
					away(c.after)
					return exit(0)
				}))
				away(c.before)
				began := time.Now()
				d.begin(o)
				m := d.over()
				if c.givenUp {
					require.NotNil(t, m.Release)
					require.Contains(t, m.Release.Reason, c.reason)
					require.False(t, m.Release.Started)
				} else {
					require.NotNil(t, m.Complete, "the lease was given up: %+v", m.Release)
					require.Equal(t, c.outcome, m.Complete.Outcome, m.Complete.Reason)
					require.Contains(t, m.Complete.Reason, c.reason)
				}
				require.Equal(t, c.ran, ran)
				require.Less(t, time.Since(began), time.Hour+time.Minute)
				d.stop()
			})
		})
	}
}

// over waits without a timeout for the running attempt's report, and returns it.
func (c *carried) over() runner.Message {
	c.Helper()
	for {
		m, err := c.Receive(c.Context())
		require.NoError(c, err)
		if m.Complete != nil || m.Release != nil {
			return m
		}
	}
}
