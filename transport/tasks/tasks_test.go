// This file tests that a Group waits for all started tasks, and starts none afterwards.

package tasks_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/forgeyard/forgeyard/transport/tasks"
	"github.com/stretchr/testify/require"
)

func TestClosingTaskGroupRefusesNewTasksAndWaitsForRunningOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g tasks.Group
		release := make(chan struct{})
		require.True(t, g.Begin())
		require.True(t, g.Go(func() { <-release }))
		g.Refuse()
		require.False(t, g.Begin())
		require.False(t, g.Go(func() { t.Error("began after the end") }))

		waited := make(chan struct{})
		go func() {
			g.Wait()
			close(waited)
		}()
		ended := func() bool {
			synctest.Wait()
			select {
			case <-waited:
				return true
			default:
				return false
			}
		}
		require.False(t, ended())
		close(release)
		require.False(t, ended(), "one task has not ended")
		g.End()
		require.True(t, ended())
	})
}

func TestWaitAtMostReturnsAfterItsTimeoutEvenIfATaskHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g tasks.Group
		g.Go(func() { <-time.After(3 * time.Second) })
		began := time.Now()
		g.WaitAtMost(2 * time.Second)
		require.Equal(t, 2*time.Second, time.Since(began))
		require.False(t, g.Begin())
		g.WaitAtMost(time.Minute)
		require.Equal(t, 3*time.Second, time.Since(began))
	})
}
