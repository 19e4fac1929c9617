// Command dogfood is `make dogfood`: it pushes this repository's HEAD to a fleet, which builds it by .forgeyard.yaml,
// releases and promotes the binary, and upgrades itself to it under load. Run it in the module's root, with the binary
// to start from as its argument.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/steady"
)

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: dogfood BINARY")
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "FAIL:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, binary string) (err error) {
	if binary, err = filepath.Abs(binary); err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "dogfood")
	if err != nil {
		return err
	}
	defer func() {
		if err == nil || ctx.Err() != nil {
			err = errors.Join(err, os.RemoveAll(dir))
		} else {
			err = fmt.Errorf("%w\nthe logs are kept in %s", err, dir)
		}
	}()
	fmt.Println("starting three daemons, two agents and PostgreSQL")
	path, err := shareGoSettings(ctx, filepath.Join(dir, "tools"))
	if err != nil {
		return err
	}
	f, err := fleet.Start(ctx, fleet.Options{Dir: dir, Binary: binary, Downloads: true, Rolling: true, Git: true, Env: []string{path}})
	if err != nil {
		return err
	}
	defer func() {
		stop, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		err = errors.Join(err, f.Stop(stop))
	}()
	d := dogfood{Fleet: f, binary: binary}
	if d.version, err = d.release(ctx); err != nil {
		return err
	}
	return d.upgrade(ctx)
}

type dogfood struct {
	*fleet.Fleet
	binary, version string
}

// cli prints and runs each of the given forgeyard commands.
func (d dogfood) cli(ctx context.Context, commands ...[]string) error {
	var endpoints []string
	for _, n := range d.Nodes() {
		endpoints = append(endpoints, n.Endpoint())
	}
	for _, args := range commands {
		line := strings.Join(args, " ")
		fmt.Printf("\n$ forgeyard %s\n", line)
		cmd := exec.CommandContext(ctx, d.binary, args...)
		cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), "FORGEYARD_ENDPOINTS="+strings.Join(endpoints, ",")), os.Stdout, os.Stderr
		if err := cmd.Run(); err != nil {
			return fmt.Errorf("forgeyard %s: %w", line, err)
		}
	}
	return nil
}

func (d dogfood) upgrade(ctx context.Context) error {
	finish, err := steady.Start(d.Fleet)
	if err != nil {
		return err
	}
	err = d.cli(ctx, strings.Fields("deploy apply --release forgeyard/"+d.version), strings.Fields("cluster members"))
	sent, failed := finish()
	if err = errors.Join(append(failed, err)...); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	for _, n := range d.Nodes() {
		var v struct{ Version string }
		if err := n.Call(ctx, "GET", "/v1/version", nil, &v); err != nil || v.Version != d.version {
			return errors.Join(fmt.Errorf("%s runs %q instead of %s", n.Name, v.Version, d.version), err)
		}
	}
	if err := d.WaitTerminal(ctx); err != nil {
		return err
	}
	verdict, err := d.Check(ctx)
	if err != nil {
		return err
	}
	if problems := verdict.Problems(); len(problems) > 0 || verdict.Succeeded != verdict.Submitted {
		return fmt.Errorf("%d of %d jobs succeeded; %s", verdict.Succeeded, verdict.Submitted, strings.Join(problems, "; "))
	}
	fmt.Printf("\nPASS: every daemon runs %s; 0 of %d requests failed; %d jobs succeeded, and no attempt started twice\n", d.version, sent, verdict.Succeeded)
	return nil
}
