// This file implements forgeyard env exec: a command on one host, with this terminal's input, output, signals and exit
// status.

package servicecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

var errCommand = &access.Fault{Status: http.StatusConflict, Code: "FY-SVC-012", Message: "the command did not succeed"}

func (a *app) envExecCommand() *cobra.Command {
	var in model.ExecRequest
	var terminal bool
	var limit time.Duration
	var at, before string
	c := &cobra.Command{
		Use: "exec ENV -- COMMAND...", Short: "Run a command with the live revision and its secrets", Args: shell.Args(2, -1, "ENV -- COMMAND..."),
		Annotations: map[string]string{shell.OwnSignals: "true"},
		Long: "Run a command on one host, in a new process or container, and exit with its status. Ctrl-C and SIGTERM reach the command.\n" +
			"In a stopped environment the command runs with the revision that was live last, so it can read and fill the volumes.\n" +
			"A second Ctrl-C kills it, and a third leaves without waiting. If the reader of the output goes away, as head does, the command is stopped.",
		Example: "  forgeyard env exec shop/production -- ./manage.py showmigrations\n" +
			"  forgeyard env exec -it shop/production -- ./manage.py shell\n" +
			"  forgeyard env exec -i shop/production -- ./manage.py dbshell <fix.sql",
		RunE: withEnv(func(c *cobra.Command, name string, argv []string) error {
			in.Run, in.Timeout = argv, model.Duration(limit)
			if terminal {
				in.Terminal, in.Term = a.window(), a.IO.Getenv("TERM")
			}
			if _, isFile := a.IO.In.(*os.File); terminal && in.Input && (!a.IO.InTTY || !isFile) {
				return shell.Usagef("leave out -t", "-it needs a terminal as its input")
			}
			var past model.RestoreRequest
			if err := setMoment(&past, at); err != nil {
				return err
			}
			if err := a.setBefore(c.Context(), name, &past, before); err != nil {
				return err
			}
			if past.Snapshot != "" {
				in.Run = model.DataRequest{Past: &model.PastRequest{Moment: past.Snapshot, Run: argv}}.Command()
			}
			command, err := shell.Call3(c.Context(), a.App, (*client.Client).Exec, "", name, in)
			if err != nil {
				return err
			}
			if command.HostNote != "" {
				a.Note("%s", command.HostNote)
			}
			return a.attach(c.Context(), command, in)
		}),
	}
	c.Flags().BoolVarP(&in.Input, "interactive", "i", false, "pass standard input on")
	c.Flags().BoolVarP(&terminal, "tty", "t", false, "give the command a terminal")
	c.Flags().StringVar(&in.Host, "host", "", "run it on this host (default: the home, or the host with the oldest volumes, or any)")
	c.Flags().DurationVar(&limit, "limit", model.DefaultCommandTimeout, "stop the command after this time, up to 24h")
	c.Flags().StringVar(&at, "at", "", "run it on a passing copy of the data as it was at this `time`")
	c.Flags().StringVar(&before, "before", "", "like --at, for the moment before a `commit` of env changes")
	c.MarkFlagsMutuallyExclusive("at", "before")
	return c
}

func (a *app) window() *model.Window {
	if f, ok := a.IO.In.(*os.File); ok {
		if columns, rows, err := term.GetSize(int(f.Fd())); err == nil && columns > 0 {
			return &model.Window{Rows: uint16(rows), Columns: uint16(columns)}
		}
	}
	return &model.Window{Rows: 24, Columns: 80}
}

// session connects this process's terminal and signals to a command on a host.
type session struct {
	*app
	api *client.Client
	model.Command
	muchInput *atomic.Bool // set once the input is large enough to be sent in bulk transfers
	out, errs io.Writer
}

func (a *app) attach(ctx context.Context, command model.Command, in model.ExecRequest) error {
	api, err := a.Client(ctx)
	if err != nil {
		return err
	}
	s := session{a, api, command, new(atomic.Bool), a.IO.Out, a.IO.Err}
	var interrupts <-chan os.Signal
	if a.IO.Interrupts != nil { // interrupts now go to the remote command, and no longer cancel this one
		var stop func()
		interrupts, stop = a.IO.Interrupts()
		defer stop()
		ctx = context.WithoutCancel(ctx)
	}
	ctx, leave := context.WithCancelCause(ctx)
	defer leave(nil)
	resized := make(chan os.Signal, 1)
	if f, ok := a.IO.In.(*os.File); ok && in.Terminal != nil && in.Input {
		before, err := term.MakeRaw(int(f.Fd()))
		if err != nil {
			return err
		}
		defer term.Restore(int(f.Fd()), before)
		signal.Notify(resized, syscall.SIGWINCH)
		defer signal.Stop(resized)
	}
	if in.Input {
		// This goroutine runs until the process exits, because a read of standard input cannot be interrupted.
		go s.sendInput(ctx, a.IO.In, leave)
	}
	go s.sendSignals(ctx, interrupts, resized, leave) // This goroutine exits when ctx is done.
	if _, isFile := a.IO.Out.(*os.File); isFile {
		brokenPipe := make(chan os.Signal, 1) // Catch SIGPIPE, so that a write to a closed pipe returns an error instead of killing this process.
		signal.Notify(brokenPipe, syscall.SIGPIPE)
		defer signal.Stop(brokenPipe)
	}
	ended, err := s.copyOutput(ctx)
	if errors.Is(err, errReaderGone) {
		return s.stop(ctx)
	}
	if err != nil {
		if cause := context.Cause(ctx); cause != nil {
			return cause
		}
		return err
	}
	return verdict(a, ended)
}

// errReaderGone means that the program reading the CLI's output has exited. It does not wrap EPIPE,
// because that would be mistaken for a broken connection to the daemon.
var errReaderGone = errors.New("the output pipe was closed")

// stop cancels a remote command whose output is no longer being read. It returns the exit status of a program that was killed by SIGPIPE.
func (s session) stop(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if _, err := s.api.CancelCommand(ctx, s.Environment, s.ID); err != nil {
		s.Note("the command may still be running; stop it with: forgeyard env tasks %s --cancel %s",
			s.Environment, s.ID)
	}
	return shell.Verdict{Code: 128 + int(syscall.SIGPIPE)}
}

// verdict returns an error that makes the CLI exit with the remote command's exit status.
// Its text has the reason for the failure.
func verdict(a *app, c model.Command) error {
	switch {
	case c.State == model.CommandSucceeded:
		return nil
	case c.ExitCode == nil || *c.ExitCode == 0:
		return errCommand.Because("the command did not succeed; its state is %s: %s", c.State, c.Reason).
			Hinted("see: forgeyard env tasks %s --all", c.Environment)
	case c.Reason != fmt.Sprint("exit status ", *c.ExitCode):
		a.Note("%s: %s", c.Host, c.Reason)
	}
	return fmt.Errorf("%s: %w", c.Reason, shell.Verdict{Code: *c.ExitCode})
}

func (s session) copyOutput(ctx context.Context) (model.Command, error) {
	var out model.CommandOutput
	var dropped bool
	var fast transfers
	untried := s.api.Others()
	err := envops.Repeat(ctx, func() (bool, error) {
		next, err := s.api.CommandOutput(ctx, s.Environment, s.ID, out.Next)
		if err != nil {
			return false, err
		}
		out, dropped = next, dropped || next.Dropped
		size := 0
		for _, chunk := range out.Chunks {
			if err := s.write(chunk); err != nil {
				return false, err
			}
			size += len(chunk.Data)
		}
		switch {
		case out.Ended != nil:
		// This daemon only relays the output from another daemon. For a large transfer, try the other
		// endpoints, to find the daemon that the host is connected to.
		case out.Relayed && len(untried) > 0 && (size >= worthTransfer || s.muchInput.Load()):
			s.api.Prefer(untried[0])
			untried = untried[1:]
		case size >= worthTransfer:
			out.Next, err = s.transferOutput(ctx, &fast, out.Next)
		}
		return out.Ended != nil, err
	})
	switch {
	case err != nil:
		return model.Command{}, err
	case dropped:
		err = errCommand.Because("the command has finished (%s), but some of its output is missing: no client read the output for a minute", out.Ended.State).
			Hinted("to see its last lines: forgeyard env tasks %s --log %s", s.Environment, s.ID)
	}
	return *out.Ended, err
}

func (s session) send(ctx context.Context, in model.CommandInput) error {
	return envops.Repeat(ctx, func() (bool, error) {
		result, err := s.api.SendCommandInput(ctx, s.Environment, s.ID, in)
		return result.Taken, err
	})
}

func (s session) write(chunk model.Chunk) error {
	to := s.out
	if chunk.Stderr {
		to = s.errs
	}
	_, err := to.Write(chunk.Data)
	if errors.Is(err, syscall.EPIPE) {
		return errReaderGone
	}
	return err
}

func (s session) sendSignals(ctx context.Context, interrupts, resized <-chan os.Signal, leave func(error)) {
	for serial := 0; ; {
		var in model.CommandInput
		select {
		case <-ctx.Done():
			return
		case <-resized:
			in.Window = s.window()
		case sig := <-interrupts:
			switch serial++; {
			case serial > 2:
				leave(context.Canceled)
			case serial == 2:
				in.Signal = "KILL"
			case sig == syscall.SIGTERM:
				in.Signal = "TERM"
			default:
				in.Signal = "INT"
			}
			in.Serial = serial
		}
		// Send in the background, so that a disconnected host does not block the next Ctrl-C. copyOutput reports errors.
		go func() { _ = s.send(ctx, in) }()
	}
}
