// This file tests when consecutive failures are reported to the operator, and when a loop or worker counts as stalled.

package actors

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/model"
)

// entryAt returns an Entry for an actor of the given kind, and a context that carries it. The Entry reads the current time from *now.
func entryAt(kind model.ActorKind, now *time.Time) (context.Context, Entry) {
	sys := &System{log: slog.New(slog.DiscardHandler)}
	sys.cfg.Now = func() time.Time { return *now }
	e := Entry{sys, &record{kind: kind}}
	return context.WithValue(context.Background(), entryKey{}, e), e
}

func TestRepeatedFailuresMarkAServiceOrWorkerAsFailing(t *testing.T) {
	for name, c := range map[string]struct {
		kind   model.ActorKind
		period time.Duration
		needed int // the number of failures after which the work is reported as failing
	}{
		"a service that retries often": {model.KindService, time.Second, 61},
		"a part of a service":          {model.KindWorker, 30 * time.Second, 5},
		"work that is done daily":      {model.KindService, 24 * time.Hour, 2},
	} {
		t.Run(name, func(t *testing.T) {
			now := time.Unix(0, 0)
			ctx, e := entryAt(c.kind, &now)
			for range c.needed {
				require.False(t, e.rec.info(now).KeepsFailing)
				now = now.Add(c.period)
				ReportEvery(ctx, c.period, errors.New("refused"))
			}
			require.True(t, e.rec.info(now.Add(c.period)).KeepsFailing)
			require.False(t, e.rec.info(now.Add(2*c.period+2*time.Minute)).KeepsFailing, "the work is no longer tried")
			Report(ctx, nil)
			require.Zero(t, e.rec.info(now).Failures)
			require.Equal(t, "refused", e.rec.info(now).LastFailure)
		})
	}
}

func TestLoopThatReportsProgressIsNotMarkedAsStalled(t *testing.T) {
	now := time.Unix(0, 0)
	_, e := entryAt(model.KindLoop, &now)
	e.Busy(time.Minute)
	now = now.Add(59 * time.Second)
	e.Progressed()
	now = now.Add(59 * time.Second)
	require.Equal(t, "running", e.rec.info(now).State)
	now = now.Add(time.Second)
	require.Equal(t, "stalled", e.rec.info(now).State)
	require.Equal(t, time.Minute, e.rec.info(now).StalledFor)
	e.Idle()
	require.False(t, e.Stalled())
}
