// This file tests the workers of a service, and how System.Tree shows work that keeps failing.

package actors

import (
	"context"
	"runtime/pprof"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/model"
)

func TestServiceThatAlwaysPanicsIsReportedAsFailing(t *testing.T) {
	var broken atomic.Bool
	broken.Store(true)
	bubble(t, func(c *Config) {
		c.Services = []Service{{Name: "probe", Run: func(ctx context.Context) error {
			if broken.Load() {
				panic("always")
			}
			<-ctx.Done()
			return nil
		}}}
	}, func(t *testing.T, h *host) {
		row, _ := h.entry("services/probe")
		require.Equal(t, "waiting", row.State)
		require.False(t, row.KeepsFailing, "it has only just begun to fail")
		h.settle(75 * time.Second)
		row, _ = h.entry("services/probe")
		require.True(t, row.KeepsFailing)
		require.Equal(t, "panic: always", row.LastFailure)

		broken.Store(false)
		h.settle(75 * time.Second)
		row, _ = h.entry("services/probe")
		require.Equal(t, "running", row.State)
		require.Zero(t, row.Failures)
		require.Greater(t, row.Restarts, 10)
	})
}

func TestPanicInARequestHandlerDoesNotRestartItsService(t *testing.T) {
	entries := make(chan Entry, 1)
	bubble(t, func(c *Config) {
		c.Services = []Service{{Name: "probe", Run: func(ctx context.Context) error {
			entries <- EntryOf(ctx)
			<-ctx.Done()
			return nil
		}}}
	}, func(t *testing.T, h *host) {
		var label string
		err := (<-entries).Handle(t.Context(), func(ctx context.Context) error {
			label, _ = pprof.Label(ctx, Label)
			panic("a bad request")
		})
		require.ErrorContains(t, err, "panic: a bad request")
		require.Equal(t, "services/probe", label)
		row, _ := h.entry("services/probe")
		require.Equal(t, "running", row.State)
		require.Zero(t, row.Restarts)
	})
}

func TestGroupedFunctionsAllRestartWhenOneFails(t *testing.T) {
	var starts atomic.Int32
	part := func(ctx context.Context) error {
		if label, _ := pprof.Label(ctx, Label); label == EntryOf(ctx).rec.path {
			starts.Add(1)
		}
		<-ctx.Done()
		return nil
	}
	bubble(t, func(c *Config) {
		c.Services = []Service{{Name: "probe", Run: func(ctx context.Context) error { return Together(ctx, Service{"a", part}, Service{"b", part}) }}}
	}, func(t *testing.T, h *host) {
		row, _ := h.entry("services/probe/a")
		require.Equal(t, []any{model.KindWorker, "services/probe", "a"}, []any{row.Kind, row.Parent, row.Key})
		require.Error(t, h.sys.Stall(row.Path, nil))
		h.crash(row.Path)
		synctest.Wait()
		require.EqualValues(t, 4, starts.Load())
		row, _ = h.entry("services/probe")
		require.Equal(t, 1, row.Restarts)
		require.Equal(t, "panic: crash requested", row.LastFailure)
	})
}
