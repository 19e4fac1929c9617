// This test checks that events during the cleanup of an attempt do not change its result.

package agent

import (
	"context"
	"errors"
	"io"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/internal/attempt"
	"github.com/forgeyard/forgeyard/roles/runner/internal/executor"
	"github.com/forgeyard/forgeyard/roles/runner/internal/journal"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/internal/workspace"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// undialled is a dialer for an agent that never connects.
type undialled struct{}

func (undialled) Dial(context.Context, string) (wire.Uplink, error) {
	return nil, errors.New("no link")
}

// A job's result is final once its work has finished. A timeout, shutdown, cancellation or lease expiry must affect
// the result if it happens during the work, but not if it happens while the job's directories are being removed.
func TestInterruptedCleanupDoesNotChangeTheJobResult(t *testing.T) {
	const limit, lease = time.Hour, "l1"
	ended := func(code int) executor.ExecutorFunc { // The task exits two seconds before its timeout.
		return func(context.Context, executor.Task, io.Writer) executor.Exit {
			<-time.After(limit - 2*time.Second)
			return executor.Exit{Code: &code}
		}
	}
	polite := func(ctx context.Context, _ executor.Task, _ io.Writer) executor.Exit { // The task exits successfully when cancelled.
		<-ctx.Done()
		code := 0
		return executor.Exit{Code: &code}
	}
	why := func(cause error) func(*leaseTable) {
		return func(a *leaseTable) {
			a.mu.Lock()
			defer a.mu.Unlock()
			a.held[lease].end(cause)
		}
	}
	for name, c := range map[string]struct {
		run      executor.ExecutorFunc
		early    func(*leaseTable) // called one minute after the attempt starts
		removing func(*leaseTable) // called while the attempt's directories are being removed
		lost     time.Duration     // when the lease expires on the agent; 0 means never
		outcome  model.Outcome     // empty if the lease is released
	}{
		"succeeded, time limit":        {run: ended(0), outcome: model.Succeeded},
		"failed, time limit":           {run: ended(3), outcome: model.Failed},
		"succeeded, agent stops":       {run: ended(0), removing: (*leaseTable).stop, outcome: model.Succeeded},
		"succeeded, cancelled":         {run: ended(0), removing: why(attempt.ErrCancelled), outcome: model.Succeeded},
		"succeeded, dropped":           {run: ended(0), removing: why(executor.ErrDropped), outcome: model.Succeeded},
		"succeeded, lease ends":        {run: ended(0), lost: limit - time.Second, outcome: model.Succeeded},
		"ends because of its limit":    {run: polite, outcome: model.TimedOut},
		"ends because the agent stops": {run: polite, early: (*leaseTable).stop},
		"ends because it is cancelled": {run: polite, early: why(attempt.ErrCancelled), outcome: model.Cancelled},
		"ends because its lease ends":  {run: polite, lost: limit - time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cfg, err := complete(AgentConfig{Endpoints: []string{"d:1"}, Dialer: undialled{}, Dir: t.TempDir(), Slots: 1, Executor: c.run})
				require.NoError(t, err)
				j, err := journal.Open(cfg.Dir, 0)
				require.NoError(t, err)
				transfers, end := context.WithCancel(t.Context())
				p := newParts(transfers, cfg, "session", j, nil)
				a := p.leases
				p.runner.Workspaces = workspace.NewManager(cfg.Dir, 1, func(dir string) error {
					if _, err := os.Stat(dir); err != nil { // The attempt has not begun yet.
						return nil
					}
					if c.removing != nil {
						c.removing(a)
					}
					<-time.After(5 * time.Second) // past the time limit
					return os.RemoveAll(dir)
				}, cfg.Logger)
				answer, err := a.Answer(wire.Offer{Lease: lease, Role: 1, Generation: 1, Epoch: 1, Job: "j", Attempt: 1, Timeout: limit, Steps: []model.Step{{Argv: []string{"x"}}}})
				require.NoError(t, err)
				require.Equal(t, wire.Accepted, answer.Answer.Verdict)
				ttl := 2 * limit
				if c.lost > 0 {
					ttl = c.lost + cfg.Timing.Margin
				}
				require.NoError(t, a.Start(wire.Start{Lease: lease, Granted: true}, ttl))
				if c.early != nil {
					<-time.After(time.Minute)
					c.early(a)
				}
				a.attempts.Wait()
				p.runner.Workspaces.Wait()
				end()
				a.logs.Wait()
				report := a.held[lease].report
				require.NoError(t, a.journal.Close())
				if c.outcome == "" {
					require.Nil(t, report.Complete)
					require.True(t, report.Release.Started)
					return
				}
				require.Nil(t, report.Release, "the job would run again")
				require.Equal(t, c.outcome, report.Complete.Outcome, report.Complete.Reason)
			})
		})
	}
}
