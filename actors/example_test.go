// This file contains a runnable example of a supervised role. The examples of the fence are in package cluster.

package actors_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/local"
	"github.com/forgeyard/forgeyard/fsm"
)

// A loop that panics is restarted under the same guard and epoch, so the role's Raise function is called only once.
func Example_restartedLoop() {
	ctx, done := context.Background(), make(chan struct{})
	var first fsm.Epoch
	spec := actors.RoleSpec{
		Role: fsm.SchedulerLeader,
		Raise: func(context.Context, cluster.RoleGuard) error { // A real daemon calls Store.RaiseFence here, to record the epoch in PostgreSQL.
			fmt.Println("raising the fence")
			return nil
		},
		Loops: []actors.Loop{{Name: "work", Run: func(ctx context.Context, guard cluster.RoleGuard) error {
			if first == 0 {
				first = guard.Epoch()
				fmt.Println("the first run panics")
				panic("a bug")
			}
			fmt.Println("the second run has the same epoch:", guard.Epoch() == first)
			close(done)
			<-ctx.Done()
			fmt.Println("it is cancelled, and its guard is", guard.State())
			return nil
		}}},
	}

	backend, err := local.Open(local.Config{})
	if err != nil {
		panic(err)
	}
	self, roles := backend.Self(), []fsm.Role{spec.Role}
	service := cluster.NewService(cluster.ServiceConfig{Backend: backend, Roles: roles})
	// The leader assigns roles only to nodes that report that they can run them.
	backend.SetReporter(func() cluster.HealthReport {
		return cluster.HealthReport{
			Node: self.Node, Incarnation: self.Incarnation, PGWritable: true, PGWritableFor: time.Hour,
			RunnableRoles: roles, AppliedIndex: backend.View().Index, Roles: service.Status(),
		}
	})
	service.Start()
	system, err := actors.Start(actors.Config{
		Trees: service, Backend: backend, Roles: []actors.RoleSpec{spec}, NewPlanner: actors.NewPlacement(self.Node, time.Now).Begin,
	})
	if err != nil {
		panic(err)
	}
	<-done
	if err := errors.Join(service.Close(ctx), system.Stop(ctx), backend.Close()); err != nil {
		panic(err)
	}
	// Output:
	// raising the fence
	// the first run panics
	// the second run has the same epoch: true
	// it is cancelled, and its guard is revoked
}
