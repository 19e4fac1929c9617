// This file tests the Service in virtual time with role instances that stop late, never stop, or stop by themselves.

package cluster_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/fsm"
)

// A new role instance starts only after all actors and loops of the previous role instance have stopped.
func TestNewRoleInstanceStartsOnlyAfterThePreviousOneHasStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		g := r.active(scheduler)
		r.trees.stick()
		next := r.assign(scheduler)
		r.eventually(func() bool { return g.State() == cluster.GuardRevoked })
		<-time.After(8 * time.Second)
		require.Zero(t, r.service.Desired(scheduler).Epoch)
		require.Empty(t, r.exited())
		r.trees.release()
		r.eventually(func() bool {
			return r.status(scheduler).Epoch == next && r.status(scheduler).State == cluster.GuardActive
		})
		all := r.rec.Events()
		ended := slices.IndexFunc(all, func(e trace.Event) bool { return e.Kind == trace.Terminated && e.Epoch == g.Epoch() })
		granted := slices.IndexFunc(all, func(e trace.Event) bool { return e.Kind == trace.Grant && e.Epoch == next })
		require.NotEqual(t, -1, ended)
		require.Less(t, ended, granted)
		require.Equal(t, g.Generation(), all[granted].Generation)
		<-time.After(time.Minute)
		require.Empty(t, r.exited(), "the stop bound is over with the tree")
		require.Empty(t, r.engine.committed())
		r.finish()
	})
}

// After the stop timeout, the Service logs an error and calls Exit once.
func TestProcessExitsWhenARoleInstanceDoesNotStopInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		g := r.active(scheduler)
		r.trees.stick()
		start := time.Now()
		g.Lost(unknown)
		r.within(11*time.Second, func() bool { return len(r.exited()) > 0 })
		require.InDelta(t, 10, time.Since(start).Seconds(), 0.2)
		require.Contains(t, r.exited()[0], "SchedulerLeader")
		<-time.After(time.Minute)
		require.Len(t, r.exited(), 1)
		require.Equal(t, 1, count(trace.Kinds(r.rec.Of(scheduler, g.Epoch())), trace.Exit))
		require.Zero(t, r.service.Desired(scheduler).Epoch, "the renewed epoch does not start beside it")
		r.finish()
	})
}

func TestRoleGetsANewEpochWhenItsInstanceDies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		g := r.active(scheduler)
		r.service.Report(scheduler, g.Epoch(), cluster.TreeEnded, "", "")
		require.Equal(t, cluster.GuardRevoked, g.State())
		require.ErrorIs(t, context.Cause(g.Context()), cluster.ErrTreeDied)
		r.eventually(func() bool { return r.status(scheduler).Epoch == g.Epoch()+1 })
		require.Len(t, r.engine.committed(), 1)
		r.finish()
	})
}

func TestRoleReassignmentDoesNotWaitForAnInstanceThatNeverStarted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.trees.stop() // Nothing calls Desired from now on.
		e := r.assign(scheduler)
		r.eventually(func() bool { return r.status(scheduler).State == cluster.GuardGranted })
		next := r.assign(scheduler)
		r.eventually(func() bool { return r.status(scheduler).Epoch == next })
		require.Equal(t, []trace.Kind{trace.Grant, trace.Inactive, trace.Cancel, trace.Invalidate}, trace.Kinds(r.rec.Of(scheduler, e)))
		<-time.After(time.Minute)
		require.Empty(t, r.exited())
		require.NoError(t, r.service.Close(t.Context()))
		require.NoError(t, r.engine.Close())
	})
}

// A role is lost and regained quickly, while its instances are slow to stop. Two instances must never run at the same time.
func TestFlappingRoleNeverRunsTwoInstances(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		var last fsm.Epoch
		for i := range 50 {
			if i%3 == 0 {
				r.trees.stick()
			}
			last = r.assign(scheduler)
			<-time.After(time.Duration(i%7) * time.Millisecond)
			if i%3 == 2 {
				r.trees.release()
			}
			if g, err := r.service.AcquireRole(t.Context(), scheduler); err == nil && i%5 == 0 {
				g.Lost(unknown)
				r.eventually(func() bool { return r.engine.Backend.View().Role(scheduler).Epoch > g.Epoch() })
			}
		}
		r.trees.release()
		r.eventually(func() bool { return r.status(scheduler).State == cluster.GuardActive })
		require.GreaterOrEqual(t, r.status(scheduler).Epoch, last)
		require.False(t, r.trees.doubled.Load())
		r.finish()
	})
}
