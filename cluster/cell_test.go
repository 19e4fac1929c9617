// This file tests the state that all copies of a guard share, using the package's internals.

package cluster

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/fsm"
)

func activeCell() *guardCell {
	c := &guardCell{role: fsm.SchedulerLeader, epoch: 7, now: time.Now, confirmed: time.Now}
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	c.refused = func(*guardCell, error) {}
	c.state.Store(int32(GuardActive))
	c.valid.Store(true)
	return c
}

// Revoking a guard takes several steps. Any one of them alone must be enough to make the guard's checks fail.
func TestGuardFailsItsCheckAfterAnySingleRevocationStep(t *testing.T) {
	c := activeCell()
	require.NoError(t, RoleGuard{c}.CheckActive())
	c.valid.Store(false)
	require.ErrorIs(t, RoleGuard{c}.CheckGranted(), ErrFenced)
	c = activeCell()
	c.state.Store(int32(GuardRevoked))
	require.ErrorIs(t, RoleGuard{c}.CheckGranted(), ErrFenced)
}

func TestRevokingAGuardTracesItsThreeStepsInOrder(t *testing.T) {
	rec := &trace.Recorder{}
	service := &Service{tracer: rec, log: slog.New(slog.DiscardHandler), now: time.Now}
	s := &roleState{service: service, role: fsm.SchedulerLeader, cell: activeCell()}
	s.revoke(causeFenced, ErrFenced)
	require.Equal(t, GuardRevoked, RoleGuard{s.cell}.State())
	require.False(t, s.cell.valid.Load())
	require.ErrorIs(t, context.Cause(s.cell.ctx), ErrFenced)
	events := rec.Events()
	require.Equal(t, []trace.Kind{trace.Inactive, trace.Cancel, trace.Invalidate}, trace.Kinds(events))
	require.LessOrEqual(t, events[0].Mono, events[1].Mono)
	require.LessOrEqual(t, events[1].Mono, events[2].Mono)
}

// This test checks the order of a revocation's steps without using the trace: it reads the guard's state at the moment when its context is cancelled.
func TestGuardIsMarkedRevokedBeforeItsContextIsCancelled(t *testing.T) {
	cell := activeCell()
	cancel := cell.cancel
	cell.cancel = func(why error) {
		require.Equal(t, GuardRevoked, RoleGuard{cell}.State(), "code that the cancellation wakes could still write")
		require.True(t, cell.valid.Load(), "the epoch was invalidated before its work was cancelled")
		cancel(why)
	}
	service := &Service{tracer: trace.Discard, log: slog.New(slog.DiscardHandler), now: time.Now}
	(&roleState{service: service, role: fsm.SchedulerLeader, cell: cell}).revoke(causeFenced, ErrFenced)
	require.Error(t, cell.ctx.Err())
}
