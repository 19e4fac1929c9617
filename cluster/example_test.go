// This file contains runnable examples of the guard and the fence. They perform by hand the steps that the leader and
// package actors perform in a daemon.

package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/local"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/testkit/postgres"
)

// The owner raises the fence to its epoch, and then writes under its guard.
func Example_fencedWrite() {
	ctx := context.Background()
	backend, db, closeAll := openNode(ctx)
	defer closeAll()
	assignHere(ctx, backend)
	service, guard := acquire(ctx, backend)
	defer service.Close(ctx)
	write := func(b *pgx.Batch) { b.Queue("INSERT INTO notes VALUES ('hello')") }

	fmt.Println(guard.State(), "may write:", guard.Check() == nil)
	check(db.RaiseFence(ctx, guard))
	service.Report(guard.Role(), guard.Epoch(), cluster.TreeFenced, "", "")
	fmt.Println(guard.State(), "may write:", guard.Check() == nil)
	fmt.Println("committed:", db.Fenced(ctx, guard, write) == nil)
	// Output:
	// granted may write: false
	// fenced may write: true
	// committed: true
}

// A role's owner that has not yet learned that it was replaced still has a valid guard. PostgreSQL refuses its write, which revokes the guard.
func Example_oldEpochIsRefused() {
	ctx := context.Background()
	backend, db, closeAll := openNode(ctx)
	defer closeAll()
	assignHere(ctx, backend)
	oldService, old := acquire(ctx, frozenView{backend, backend.View()})
	check(db.RaiseFence(ctx, old))
	oldService.Report(old.Role(), old.Epoch(), cluster.TreeFenced, "", "")

	assignHere(ctx, backend)
	service, successor := acquire(ctx, backend)
	defer service.Close(ctx)
	check(db.RaiseFence(ctx, successor))

	fmt.Println("the old guard passes its own check:", old.Check() == nil)
	err := db.Fenced(ctx, old, func(b *pgx.Batch) { b.Queue("INSERT INTO notes VALUES ('too late')") })
	var rows int
	check(db.QueryRow(ctx, "SELECT count(*) FROM notes").Scan(&rows))
	fmt.Println("refused:", errors.Is(err, cluster.ErrFenced), "rows:", rows, "guard:", old.State())
	// Close with a cancelled context. Otherwise Close would wait for the role's release, which the frozen view never shows.
	_ = oldService.Close(old.Context())
	// Output:
	// the old guard passes its own check: true
	// refused: true rows: 0 guard: revoked
}

// frozenView is a backend whose view never changes, as for a paused process.
type frozenView struct {
	cluster.Backend
	view cluster.View
}

func (f frozenView) View() cluster.View { return f.view }

// assignHere commits an assignment of the role to this process, under a new epoch.
func assignHere(ctx context.Context, backend cluster.Backend) {
	self, view := backend.Self(), backend.View()
	must(backend.Propose(ctx, fsm.Proposal{Request: cluster.NewRequestID(), Command: fsm.AssignRole{
		Leader: view.LeaderEpoch, Role: fsm.SchedulerLeader, ExpectedEpoch: view.Role(fsm.SchedulerLeader).Epoch, Owner: self.Node, Incarnation: self.Incarnation,
	}}))
}

// acquire starts a service, and waits until it has turned the assignment into a guard.
func acquire(ctx context.Context, backend cluster.Backend) (*cluster.Service, cluster.RoleGuard) {
	service := cluster.NewService(cluster.ServiceConfig{Backend: backend, Roles: []fsm.Role{fsm.SchedulerLeader}})
	changed, stop := service.Changes()
	defer stop()
	service.Start()
	<-changed
	guard := must(service.AcquireRole(ctx, fsm.SchedulerLeader))
	// After a revocation the service waits for the role instance to stop. This example has none, so report that at
	// once.
	context.AfterFunc(guard.Context(), func() { service.Report(guard.Role(), guard.Epoch(), cluster.TreeEnded, "", "") })
	return service, guard
}

// openNode opens a standalone backend that leads, and a temporary PostgreSQL database with a table named notes.
func openNode(ctx context.Context) (backend *local.Backend, db *store.Store, closeAll func()) {
	backend = must(local.Open(local.Config{}))
	self := backend.Self()
	leadership, _ := backend.Leadership()
	must(backend.Propose(ctx, fsm.Proposal{Request: cluster.NewRequestID(), Command: fsm.BumpEpoch{Term: leadership.Term, Node: self.Node, Incarnation: self.Incarnation}}))

	server := must(postgres.Start(ctx, postgres.Options{Dir: must(os.MkdirTemp("", "example")), Remove: true}))
	check(server.Bootstrap(ctx, "example"))
	ownerDSN := server.DSN("forgeyard_owner", "example")
	db = must(store.Open(ctx, store.Config{Owner: ownerDSN, App: server.DSN("forgeyard_app", "example"), Cluster: self.Cluster}))
	check(db.Migrate(ctx))
	owner := must(pgx.Connect(ctx, ownerDSN))
	defer owner.Close(ctx)
	must(owner.Exec(ctx, "CREATE TABLE notes (note text); GRANT SELECT, INSERT ON notes TO forgeyard_app"))
	return backend, db, func() {
		db.Close()
		check(errors.Join(backend.Close(), server.Stop(ctx)))
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
