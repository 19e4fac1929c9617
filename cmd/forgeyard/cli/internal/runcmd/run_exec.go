// This file implements forgeyard run exec, which runs one command on an agent, and shows its output and exit status as if it ran locally.

package runcmd

import (
	"context"
	"errors"
	"os"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

func (a *app) execCommand() *cobra.Command {
	var f runFlags
	var artifacts []string
	c := &cobra.Command{
		Use: "exec -- COMMAND [ARG…]", Short: "Run one command on an agent and show its output live",
		Annotations: map[string]string{shell.OwnSignals: "true"},
		Args:        shell.Args(1, -1, "-- COMMAND [ARG…]"),
		Long: "Run one command on an agent, show its output as it comes, and exit as it did. No shell is involved.\n" +
			"Ctrl-C cancels the command and waits for it (exit 130); a second Ctrl-C stops waiting.",
		Example: "  forgeyard run exec -- uname -a\n  forgeyard run exec --source . --label linux --artifact app=bin/app -- make",
		RunE: func(c *cobra.Command, argv []string) error {
			if c.ArgsLenAtDash() != 0 {
				return shell.Usagef("put -- before it: forgeyard run exec -- "+strings.Join(argv, " "), "the command must follow --")
			}
			spec := f.command(argv)
			for _, kv := range artifacts {
				name, path, ok := strings.Cut(kv, "=")
				if !ok {
					return shell.Usagef("for example --artifact app=bin/app", "--artifact %q is not NAME=PATH", kv)
				}
				spec.Jobs[0].Outputs = append(spec.Jobs[0].Outputs, model.Output{Name: name, Path: path})
			}
			if err := a.complete(c, &spec, f); err != nil {
				return err
			}
			return a.exec(c.Context(), spec, f)
		},
	}
	f.register(c.Flags())
	c.Flags().StringArrayVar(&artifacts, "artifact", nil, "NAME=PATH: keep this file or directory when the command succeeds; repeatable")
	return c
}

// errDetached means that the exec command has stopped following a run, although the run is still in progress.
var errDetached = errors.New("detached")

// exec submits a run of one job and follows it.
func (a *app) exec(ctx context.Context, spec model.RunSpec, f runFlags) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	c, err := a.Client(ctx) // Do this before catching Ctrl-C, because reading the client's files may hang until ctx is canceled.
	if err != nil {
		return err
	}
	presses, stop := a.presses(ctx)
	defer stop()
	work, leave := context.WithCancelCause(context.WithoutCancel(ctx))
	defer leave(nil)
	d, early, err := a.submitUnlessPressed(work, c, presses, spec, f)
	if err != nil {
		return err
	}
	a.Note("run %s", d.ID)
	asked := a.onPress(work, presses, early, d.ID, leave)
	tell := &progress{app: a, quiet: true}
	follow := &follower{app: a, client: c, run: d.ID, printer: a.newLogPrinter(d.ID, jobNames(spec)), note: a.Note, watch: tell.tell}
	d, err = follow.toEnd(work, d)
	leave(nil)
	interrupted := asked()
	if errors.Is(context.Cause(work), errDetached) {
		a.Note("stopped waiting for the cancellation; see: forgeyard run show %s", d.ID)
		return shell.Verdict{Code: shell.ExitInterrupted}
	}
	if err != nil {
		a.Note("the run may still be in progress; see: forgeyard run show %s", d.ID)
		return err
	}
	if a.Structured() {
		if err := a.document(d); err != nil {
			return err
		}
	}
	return a.execVerdict(d, interrupted)
}

// submitUnlessPressed packs and uploads a run's files and submits the run, unless the user presses
// Ctrl-C. If the run was submitted despite a Ctrl-C, the result `pressed` is true.
func (a *app) submitUnlessPressed(
	work context.Context, c *client.Client, presses <-chan os.Signal, spec model.RunSpec, f runFlags,
) (d model.RunDocument, pressed bool, err error) {
	submitting, giveUp := context.WithCancel(work)
	var wait sync.WaitGroup
	wait.Go(func() {
		select {
		case <-presses:
			pressed = true
			giveUp()
		case <-submitting.Done():
		}
	})
	d, err = a.submit(submitting, c, spec, f)
	giveUp()
	wait.Wait()
	// The submission may have finished just as Ctrl-C was pressed. Report an interruption only if it was actually cancelled.
	if pressed && errors.Is(err, context.Canceled) {
		// Exit without another message. submit has already told the user whether the run may have been created.
		err = shell.Verdict{Code: shell.ExitInterrupted}
	}
	return d, pressed, err
}

// execVerdict returns an error that makes this process exit with the remote command's exit status.
func (a *app) execVerdict(d model.RunDocument, interrupted bool) error {
	if d.State == model.RunSucceeded {
		return nil
	}
	reason, code := string(d.State), shell.ExitFailed
	if len(d.Jobs) > 0 {
		j := d.Jobs[0]
		reason = string(j.State)
		if j.Reason != "" {
			reason += ": " + j.Reason
		}
		if n := len(j.Leases); n > 0 && (j.Leases[n-1].Outcome == model.Failed || j.Leases[n-1].Outcome == model.Errored) && j.Leases[n-1].ExitCode != nil {
			code = *j.Leases[n-1].ExitCode
		}
	}
	if interrupted && d.State == model.RunCancelled {
		code = shell.ExitInterrupted
	}
	if code <= 0 || code > 255 {
		code = shell.ExitFailed
	}
	a.Note("run %s %s", d.ID, reason)
	return shell.Verdict{Code: code}
}

// presses returns a channel that receives a value for each Ctrl-C. If the terminal does not report key
// presses, the cancellation of ctx counts as one Ctrl-C.
func (a *app) presses(ctx context.Context) (<-chan os.Signal, func()) {
	if a.IO.Interrupts != nil {
		return a.IO.Interrupts()
	}
	ch, done := make(chan os.Signal, 1), make(chan struct{})
	var once sync.WaitGroup
	once.Go(func() {
		select {
		case <-ctx.Done():
			ch <- os.Interrupt
		case <-done:
		}
	})
	return ch, func() { close(done); once.Wait() }
}

// onPress starts a goroutine that handles Ctrl-C. The first press cancels the run, and the second stops
// following its logs. If early is true, the first press has already happened. The returned function waits
// for the goroutine, and reports whether Ctrl-C was pressed. Call it only after the context `work` is done.
func (a *app) onPress(work context.Context, presses <-chan os.Signal, early bool, run string, leave context.CancelCauseFunc) func() bool {
	var pressed bool
	var wg sync.WaitGroup
	wg.Go(func() {
		if !early {
			select {
			case <-work.Done():
				return
			case <-presses:
			}
		}
		pressed = true
		a.Note("cancelling run %s; press Ctrl-C again to stop waiting", run)
		asking, cancel := context.WithCancel(work)
		defer cancel()
		var ask sync.WaitGroup
		ask.Go(func() {
			if _, err := a.cancelRun(asking, run, "", "interrupted"); err != nil && asking.Err() == nil {
				_, p := shell.Explain(err)
				a.Note("the run could not be cancelled: %s", p.Message)
			}
		})
		select {
		case <-work.Done():
		case <-presses:
			leave(errDetached)
		}
		cancel()
		ask.Wait()
	})
	return func() bool { wg.Wait(); return pressed }
}

// cancelRun cancels a run or one of its jobs. It is idempotent.
func (a *app) cancelRun(ctx context.Context, run, job, reason string) (d model.RunDocument, err error) {
	return shell.Call2(ctx, a.App, (*client.Client).CancelRun, run, model.CancelRequest{Job: job, Reason: reason})
}
