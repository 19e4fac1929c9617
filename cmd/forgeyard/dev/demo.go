// This file implements `forgeyard demo`. The demo kills the Raft leader during jobs, pushes, a
// promotion, a deployment and a rollout. Its exit code says whether the fleet coped.

package dev

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

const (
	demoTimeout  = 10 * time.Minute // the timeout for all stages together; it allows for a busy machine
	demoAttempts = 8                // A demo stage that kills its target process too late is repeated, up to this many attempts.
)

// errMissed means that the daemon was killed too late, after the work had finished or the role had moved, so the attempt proves nothing.
var errMissed = errors.New("the kill did not interrupt the work")

// DemoCommand returns `forgeyard demo`.
func DemoCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Kill the leader during each kind of work, and check the results",
		Long: `Starts a temporary fleet and kills its leader amid 200 jobs, pushes, a release promotion, a
deployment of modules and a rollout of a service. Exits with 0 only if every job ran once, every
push has one build, the channel has one chain of promotions that agrees with its publisher, all
daemons and hosts run their receipt's revision, and no request to the service failed.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
			defer stop()
			return demo(ctx, cmd.OutOrStdout())
		},
	}
	cmd.AddCommand(demoServiceCommand())
	return cmd
}

func demo(ctx context.Context, out io.Writer) (err error) {
	dir, err := os.MkdirTemp("", "forgeyard-demo-")
	if err != nil {
		return err
	}
	exe, err := os.Executable()
	if err != nil {
		return err
	}
	fmt.Fprintln(out, "forgeyard demo: three daemons; the leader is killed during each kind of work")
	f, err := fleet.Start(ctx, fleet.Options{
		Dir: dir, Binary: exe, Trace: true, Downloads: true, Modules: true, Git: true, Hosts: 3, Progress: progressPrinter(out),
	})
	if err != nil {
		return errors.Join(err, fmt.Errorf("the logs are kept in %s", dir))
	}
	passed := false
	defer func() {
		err = errors.Join(err, stopFleet(f))
		if passed {
			err = errors.Join(err, os.RemoveAll(dir))
		} else {
			fmt.Fprintf(out, "the logs are kept in %s\n", dir)
		}
	}()
	work, cancel := context.WithTimeout(ctx, demoTimeout)
	defer cancel()
	switch err := (&demoRun{fleet: f, out: out, exe: exe}).stages(work); {
	case err != nil && work.Err() != nil && ctx.Err() == nil:
		return fmt.Errorf("the demo did not finish within %s; this machine may be overloaded: %w", demoTimeout, err)
	case err != nil:
		return fmt.Errorf("demo failed: %w", err)
	}
	passed = true
	fmt.Fprintln(out, "demo passed")
	return nil
}

type demoRun struct {
	fleet *fleet.Fleet
	out   io.Writer
	exe   string // the file that the demo releases; it is large, so that publishing takes long enough to be interrupted

	checkout checkout
	pushed   int
	site     site
	rollout  model.Rollout // the latest rollout
}

// victim is the daemon that a stage of the demo kills, with the epoch under which it owns the role.
type victim struct {
	*fleet.Node
	pid   int
	epoch fsm.Epoch
}

// stage is one part of the demo. Each stage kills the daemon that owns a role while that role is busy.
// The attempt function gets the attempt's number, starting at 1, and returns errMissed to be retried.
type stage struct {
	name    string
	role    fsm.Role
	attempt func(ctx context.Context, v victim, n int) error
	check   func(ctx context.Context) error
}

// stages runs all stages of the demo before it checks any results. Each stage kills a daemon, and
// checking last reveals whether that damaged the result of an earlier stage.
func (d *demoRun) stages(ctx context.Context) error {
	all := []stage{
		{"jobs", fsm.SchedulerLeader, d.killAmidJobs, d.checkJobs},
		{"pushes", fsm.SourceCoordinator, d.killAmidPushes, d.checkBuilds},
		{"promotion", fsm.ReleaseCoordinator, d.killAmidPromotion, d.checkChannel},
		{"deployment", fsm.DeploymentCoordinator, d.killAmidDeployment, d.checkRevision},
		{"rollout", fsm.DeploymentCoordinator, d.killAmidRollout, d.checkHosts},
	}
	for _, s := range all {
		fmt.Fprintln(d.out, s.name)
		if err := d.untilHit(ctx, s); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	if err := d.redeploy(ctx); err != nil {
		return err
	}
	fmt.Fprintln(d.out, "verdict")
	var problems error
	for _, s := range all {
		if err := s.check(ctx); err != nil {
			problems = errors.Join(problems, fmt.Errorf("%s: %w", s.name, err))
		}
	}
	return problems
}

// untilHit repeats a stage of the demo until a kill catches the daemon in the middle of its work. It restarts the killed daemon after each attempt.
func (d *demoRun) untilHit(ctx context.Context, s stage) error {
	for n := 1; n <= demoAttempts; n++ {
		owner, epoch, err := d.fleet.RoleOwner(ctx, s.role, 0)
		if err != nil {
			return err
		}
		result := s.attempt(ctx, victim{owner, owner.PID(), epoch}, n)
		if result != nil && !errors.Is(result, errMissed) {
			return result
		}
		if owner.PID() == 0 {
			if err := owner.Resume(ctx); err != nil {
				return err
			}
		}
		if err := d.fleet.WaitHealthy(ctx); err != nil {
			return err
		}
		if result == nil {
			d.print("restarted", "%s; three healthy voters again", owner.Name)
			return nil
		}
		d.print("missed", "%v (attempt %d of %d)", result, n, demoAttempts)
	}
	return fmt.Errorf("%d times, %w", demoAttempts, errMissed)
}

func (d *demoRun) print(subject, format string, args ...any) {
	fmt.Fprintf(d.out, "  %-12s %s\n", subject, fmt.Sprintf(format, args...))
}

func (d *demoRun) killed(v victim, when string) {
	d.print("killed", "the leader %s (pid %d) with kill -9 %s", v.Name, v.pid, when)
}
