// This file contains runnable examples of a module. docs/embedding.md shows a complete daemon that uses one.

package module_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/local"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/module"
)

// A module is a function of the Host. This one adds a route that requires a permission of its own.
func ExampleNew() {
	const read access.Permission = "clock.read"
	var clock module.New = func(h module.Host) (module.Module, error) {
		now := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprint(w, h.Now().Format(time.RFC3339))
		})
		return module.Module{
			Name:        "clock",
			Permissions: []access.Permission{read},
			Routes:      []access.Route{{Method: http.MethodGet, Pattern: "/v1/clock", Permission: read, Handler: now}},
		}, nil
	}

	// A daemon calls the function when it starts. A test can call it with only the fields that the module uses.
	m, err := clock(module.Host{Now: func() time.Time { return time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC) }})
	if err != nil {
		panic(err)
	}
	response := httptest.NewRecorder()
	m.Routes[0].Handler.ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/v1/clock", nil))
	fmt.Println(response.Body)
	// Output: 2030-01-02T03:04:05Z
}

// A loop runs its first step when the role becomes active. A Wake runs the next step before it is due.
func ExampleHost_Loop() {
	host := module.Host{Logger: slog.New(slog.DiscardHandler)}
	wake, steps := module.NewWake(), make(chan cluster.GuardState)
	loop := host.Loop("work", wake, func(_ context.Context, guard cluster.RoleGuard) (time.Duration, error) {
		steps <- guard.State() // A real step passes the guard to host.Store.Fenced, and writes in that transaction.
		return time.Hour, nil
	})

	stop := runRole(loop)
	defer stop()
	fmt.Println("the first step runs, and its guard is", <-steps)
	wake.Notify()
	fmt.Println("the second step runs early, and its guard is", <-steps)
	// Output:
	// the first step runs, and its guard is active
	// the second step runs early, and its guard is active
}

// runRole stands in for the daemon. It runs a role with one loop on a single node, until stop is called.
func runRole(loop actors.Loop) (stop func()) {
	spec := actors.RoleSpec{
		Role:  fsm.SchedulerLeader,
		Raise: func(context.Context, cluster.RoleGuard) error { return nil },
		Loops: []actors.Loop{loop},
	}
	backend, err := local.Open(local.Config{})
	if err != nil {
		panic(err)
	}
	self, roles := backend.Self(), []fsm.Role{spec.Role}
	service := cluster.NewService(cluster.ServiceConfig{Backend: backend, Roles: roles})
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
	return func() {
		ctx := context.Background()
		if err := errors.Join(service.Close(ctx), system.Stop(ctx), backend.Close()); err != nil {
			panic(err)
		}
	}
}
