// This file contains a runnable example of a program that embeds the daemon with its own role.

package daemon_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/postgres"
)

// This example runs a standalone daemon with an additional role, on a temporary PostgreSQL, until the role is active.
// See cmd/forgeyard/examples/embedding for a complete program with a table and a route.
func ExampleCommandWith() {
	ctx, stop := context.WithTimeout(context.Background(), time.Minute)
	defer stop()

	var once sync.Once
	greeter := func(h daemon.Host) (daemon.Module, error) {
		return daemon.Module{Name: "greeter", Role: &actors.RoleSpec{
			Role: fsm.FirstCustomRole,
			Loops: []actors.Loop{{Name: "greet", Run: func(ctx context.Context, g cluster.RoleGuard) error {
				if err := h.Store.AssertFence(ctx, g); err != nil {
					return err
				}
				once.Do(func() { fmt.Println("this process owns", g.Role()) })
				stop() // A real loop would work until ctx is cancelled.
				<-ctx.Done()
				return nil
			}}},
		}}, nil
	}

	config, cleanUp, err := standaloneConfig(ctx)
	defer cleanUp()
	if err != nil {
		log.Panic(err)
	}
	cmd := daemon.CommandWith(model.Version{Version: "example"}, greeter)
	cmd.SetArgs([]string{"--config", config})
	cmd.SetErr(io.Discard)
	if err := cmd.ExecuteContext(ctx); err != nil && ctx.Err() == nil {
		log.Panic(err)
	}
	// Output: this process owns Role(128)
}

// standaloneConfig starts a PostgreSQL in a temporary directory and writes a configuration file for it.
func standaloneConfig(ctx context.Context) (file string, cleanUp func(), err error) {
	dir, err := os.MkdirTemp("", "example")
	if err != nil {
		return "", func() {}, err
	}
	pg, err := postgres.Start(ctx, postgres.Options{Dir: dir + "-pg", Remove: true})
	if err != nil {
		return "", func() { _ = os.RemoveAll(dir) }, err
	}
	cleanUp = func() {
		_ = pg.Stop(context.Background())
		_ = os.RemoveAll(dir)
	}
	if err := pg.Bootstrap(ctx, "forgeyard"); err != nil {
		return "", cleanUp, err
	}
	app, owner := filepath.Join(dir, "app.dsn"), filepath.Join(dir, "owner.dsn")
	file = filepath.Join(dir, "forgeyard.ron")
	text := fmt.Sprintf(`(data_dir: %q, cluster: (mode: Standalone), http: (listen: "127.0.0.1:0"), postgres: (app: File(%q), owner: File(%q)))`,
		filepath.Join(dir, "data"), app, owner)
	return file, cleanUp, errors.Join(
		os.WriteFile(app, []byte(pg.DSN("forgeyard_app", "forgeyard")), 0o600),
		os.WriteFile(owner, []byte(pg.DSN("forgeyard_owner", "forgeyard")), 0o600),
		os.WriteFile(file, []byte(text), 0o600),
	)
}
