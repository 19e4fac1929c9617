// These tests cover the results, the rate and the logging of the write probe.

package store

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestProbeTracksHowLongPostgresIsWritable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failing, hanging atomic.Bool
		resume := make(chan struct{})
		p := newProber(Config{ProbeInterval: time.Second, Logger: slog.New(slog.DiscardHandler), Now: time.Now}, func(ctx context.Context) error {
			if hanging.Load() {
				<-resume
			}
			if failing.Load() {
				return errors.New("down")
			}
			return nil
		})
		p.start()
		defer p.stop()
		at := func(after time.Duration, wantOK bool, wantSince time.Duration) {
			t.Helper()
			<-time.After(after)
			synctest.Wait()
			ok, since := p.state()
			require.Equal(t, wantOK, ok)
			require.Equal(t, wantSince, since)
		}
		at(0, true, 0)
		at(10*time.Second+time.Millisecond, true, 10*time.Second+time.Millisecond)
		failing.Store(true)
		at(time.Second, false, time.Millisecond)
		failing.Store(false)
		p.kick()
		at(100*time.Millisecond, true, time.Millisecond)

		// When a probe hangs or the process is paused, the previous result expires.
		hanging.Store(true)
		at(899*time.Millisecond, true, 900*time.Millisecond)
		at(3*time.Second, false, 900*time.Millisecond)
		hanging.Store(false)
		close(resume)
		at(time.Second, true, 4900*time.Millisecond)
	})
}

// The database probe runs once per ProbeInterval. It can also be triggered on demand, but never runs more than ten times per interval.
func TestDatabaseProbeIsRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var probes atomic.Int32
		p := newProber(Config{ProbeInterval: time.Second, Logger: slog.New(slog.DiscardHandler), Now: time.Now}, func(context.Context) error {
			probes.Add(1)
			return ErrUnavailable
		})
		p.start()
		<-time.After(10*time.Second + time.Millisecond)
		require.EqualValues(t, 11, probes.Load())
		for range 10_000 {
			p.kick()
			<-time.After(time.Millisecond)
		}
		p.stop()
		require.InDelta(t, 11+100, probes.Load(), 2)
	})
}

// A failed database probe must not trigger another probe, because that would cause a busy loop.
func TestFailedProbeTriggersNoFurtherProbe(t *testing.T) {
	db := newDatabase(t)
	s := open(t, db, func(c *Config) { c.ProbeInterval = probeNever })
	require.Eventually(t, func() bool { ok, _ := s.Writable(); return ok }, waitBound, pollEvery)
	s.probe.stop()
	select {
	case <-s.probe.wake:
	default:
	}
	s.reserved.Close()
	require.ErrorIs(t, s.writeProbe(t.Context()), ErrUnavailable)
	require.Empty(t, s.probe.wake)
	require.Error(t, s.use(t.Context(), s.reserved, ping))
	require.Len(t, s.probe.wake, 1)
}

// Probe failures are logged once for each reason, even if the database has never been usable.
func TestProbeLogsEachFailureReasonOnce(t *testing.T) {
	var log bytes.Buffer
	var answer error
	p := newProber(Config{Logger: slog.New(slog.NewTextHandler(&log, nil)), Now: time.Now}, func(context.Context) error { return answer })
	for _, step := range []struct {
		answer error
		text   string
	}{
		{ErrNotMigrated.Wrap(errors.New("first"), ""), "FY-DB-002"},
		{ErrNotMigrated.Wrap(errors.New("second"), ""), ""},
		{ErrUnavailable, "FY-DB-001"},
		{nil, "PostgreSQL is writable"},
		{nil, ""},
		{errors.New("odd"), "odd"},
	} {
		log.Reset()
		answer = step.answer
		p.once(t.Context())
		require.Equal(t, step.text == "", log.Len() == 0, log.String())
		require.True(t, strings.Contains(log.String(), step.text), log.String())
	}
}

// Each commit triggers a write probe, and even idle roles commit once a second. The periodic probe is redundant in that case, and must be skipped.
func TestScheduledDatabaseProbeIsSkippedAfterATriggeredProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var probes atomic.Int32
		p := newProber(Config{ProbeInterval: time.Second, Logger: slog.New(slog.DiscardHandler), Now: time.Now}, func(context.Context) error {
			probes.Add(1)
			return nil
		})
		p.start()
		defer p.stop()
		<-time.After(300 * time.Millisecond)
		for range 10 {
			p.kick()
			<-time.After(time.Second)
		}
		require.EqualValues(t, 1+10, probes.Load())
		<-time.After(5 * time.Second)
		require.EqualValues(t, 1+10+6, probes.Load(), "the timer takes over")
	})
}
