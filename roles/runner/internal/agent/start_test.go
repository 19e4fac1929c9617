// These tests cover how concurrent job starts share one journal sync, and attempts that print nothing.

package agent

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/internal/attempt"
	"github.com/forgeyard/forgeyard/roles/runner/internal/executor"
	"github.com/forgeyard/forgeyard/roles/runner/internal/journal"
	"github.com/forgeyard/forgeyard/roles/runner/internal/spool"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// unlinkedAgent is an agent without a daemon. Its jobs succeed at once, and the test controls its journal's syncs.
type unlinkedAgent struct {
	*leaseTable
	cfg     AgentConfig
	runner  *attempt.Runner
	syncs   chan error
	ran     atomic.Int32
	stopped context.Context
}

func newUnlinkedAgent(t *testing.T, output string) *unlinkedAgent {
	u := &unlinkedAgent{syncs: make(chan error)}
	run := executor.ExecutorFunc(func(_ context.Context, _ executor.Task, out io.Writer) executor.Exit {
		u.ran.Add(1)
		_, _ = io.WriteString(out, output)
		return executor.Exit{Code: new(0)}
	})
	var err error
	u.cfg, err = complete(AgentConfig{Endpoints: []string{"d:1"}, Dialer: undialled{}, Dir: t.TempDir(), Slots: 100, Executor: run})
	require.NoError(t, err)
	u.openJournal(t, 0)
	t.Cleanup(func() {
		u.logs.Wait()
		u.runner.Workspaces.Wait()
		require.NoError(t, u.journal.Close())
	})
	return u
}

func (u *unlinkedAgent) openJournal(t *testing.T, limit int) {
	j, err := journal.Open(u.cfg.Dir, limit)
	require.NoError(t, err)
	stopped, fail := context.WithCancelCause(t.Context())
	p := newParts(t.Context(), u.cfg, "session", j, fail)
	u.leaseTable, u.runner, u.stopped = p.leases, p.runner, stopped
	u.journal.SyncFile = func(*os.File) error { return <-u.syncs }
}

func (u *unlinkedAgent) begin(t *testing.T, lease string) {
	_, err := u.Answer(wire.Offer{Lease: lease, Role: 1, Generation: 1, Epoch: 1, Timeout: time.Hour, Steps: []model.Step{{Argv: []string{"x"}}}})
	require.NoError(t, err)
	require.NoError(t, u.Start(wire.Start{Lease: lease, Granted: true}, time.Minute))
	synctest.Wait()
}

// finish lets every further sync succeed and waits for the attempts.
func (u *unlinkedAgent) finish() {
	close(u.syncs)
	u.attempts.Wait()
}

// A job may start only when its journal entry is durable, which requires an fsync that began after the
// entry was written. One fsync must serve all the jobs that are waiting.
func TestConcurrentJobStartsShareOneJournalSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newUnlinkedAgent(t, "")
		for i := range 20 {
			u.begin(t, fmt.Sprint(i))
		}
		require.Zero(t, u.ran.Load())
		u.syncs <- nil
		synctest.Wait()
		require.EqualValues(t, 1, u.ran.Load(), "the others were written after this sync began")
		u.syncs <- nil
		synctest.Wait()
		require.EqualValues(t, 20, u.ran.Load())
		u.finish()
	})
}

func TestNoJobStartsIfTheJournalSyncFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newUnlinkedAgent(t, "")
		u.begin(t, "first")
		u.begin(t, "waiting")
		u.syncs <- syscall.EIO
		u.finish()
		require.Zero(t, u.ran.Load())
		require.ErrorIs(t, context.Cause(u.stopped), syscall.EIO)
		require.Empty(t, u.held)
	})
}

// While the disk sync of the agent's journal hangs, heartbeats must not extend the lease. If the lease
// expires before the sync finishes, the job must not start.
func TestJobDoesNotStartIfItsLeaseExpiresDuringAJournalSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newUnlinkedAgent(t, "")
		u.begin(t, "l1")
		require.Empty(t, u.Heartbeat().Leases)
		<-time.After(time.Minute)
		u.finish()
		require.Zero(t, u.ran.Load())
		require.False(t, u.held["l1"].report.Release.Started)
	})
}

// A compaction replaces the journal file during a sync. That sync fails, but the entries are durable in the new file.
func TestJobStartsIfTheJournalIsCompactedDuringItsSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newUnlinkedAgent(t, "")
		require.NoError(t, u.journal.Close())
		u.openJournal(t, 2) // the third entry starts a compaction
		u.begin(t, "l1")
		require.NoError(t, u.journal.Write(journal.Entry{What: journal.EntryDispatch, Lease: "l2"}, false))
		u.syncs <- os.ErrClosed
		u.finish()
		require.EqualValues(t, 1, u.ran.Load())
		require.NoError(t, u.journal.Failed())
	})
}

// An empty log needs no upload if the daemon accepts the attempt's completion.
func TestAgentSkipsUploadingAnEmptyLogAfterAnAcceptedCompletion(t *testing.T) {
	for name, c := range map[string]struct {
		output          string
		accepted        bool
		files, shipping int
	}{
		"no output":                     {accepted: true},
		"no output, completion refused": {files: 1, shipping: 1},
		"output":                        {output: "a line\n", accepted: true, files: 1, shipping: 1},
		"output, completion refused":    {output: "a line\n", files: 1, shipping: 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				u := newUnlinkedAgent(t, c.output)
				u.begin(t, "l1")
				u.finish()
				require.NoError(t, u.Settle(wire.Completed{Lease: "l1", Accepted: c.accepted}))
				synctest.Wait()
				files, err := filepath.Glob(spool.Path(u.cfg.Dir, "*"))
				require.NoError(t, err)
				require.Len(t, files, c.files)
				require.Equal(t, c.shipping, u.logs.Pending())
			})
		})
	}
}
