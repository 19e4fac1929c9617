// Package treetest runs a service in an actor tree of its own, to test the status that the service reports there.
package treetest

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/model"
)

// RequireStall runs the function "run" as a service actor. That function must hang until "resume" is called.
// RequireStall asserts that the actor at "services/test"+suffix is reported as stalled, and that it recovers
// afterwards. The backend is a parameter, because non-test files under roles/ may not import a backend implementation.
func RequireStall(t *testing.T, backend cluster.Backend, run func(context.Context) error, suffix string, resume func()) {
	t.Helper()
	trees := cluster.NewService(cluster.ServiceConfig{Backend: backend})
	var ahead atomic.Int64
	system, err := actors.Start(actors.Config{
		Trees: trees, Backend: backend, Services: []actors.Service{{Name: "test", Run: run}},
		NewPlanner: actors.NewPlacement(backend.Self().Node, time.Now).Begin,
		Now:        func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) },
	})
	require.NoError(t, err)
	defer func() { require.NoError(t, system.Stop(context.Background())) }()

	// stalled advances the actor tree's clock beyond every timeout, and reports whether the actor then counts as stalled.
	stalled := func() bool {
		ahead.Add(int64(time.Hour))
		return slices.ContainsFunc(system.Tree(), func(row model.ActorInfo) bool { return row.Path == "services/test"+suffix && row.StalledFor > 0 })
	}
	func() {
		defer resume()
		require.Eventually(t, stalled, 10*time.Second, time.Millisecond, "work that hangs is not reported")
	}()
	require.Eventually(t, func() bool { return !stalled() }, 10*time.Second, time.Millisecond, "an idle service is reported as stalled")
}

// HangingDatabase blocks every batch until it is closed, whatever the batch's context says.
type HangingDatabase chan struct{}

// Batch fails once the database is closed.
func (d HangingDatabase) Batch(context.Context, func(*pgx.Batch)) error {
	<-d
	return context.DeadlineExceeded
}
