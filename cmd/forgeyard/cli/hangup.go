// This file makes a closed terminal, or a pipe without a reader, interrupt a command as Ctrl-C does.

package cli

import (
	"context"
	"errors"
	"os"
	"slices"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/hangup"
)

// exitBrokenPipe is the status that a shell reports for a program that SIGPIPE has killed.
const exitBrokenPipe = 128 + int(syscall.SIGPIPE)

// keepsItsSignals reports whether a command decides by itself what a hangup means. The fleet's processes do, and so do
// the commands that stand in for a remote program.
func (d Deps) keepsItsSignals(c *cobra.Command) bool {
	processes := []*cobra.Command{d.Daemon, d.Agent, d.Dev, d.Demo, d.HostKeep, d.HostRun, d.HostUser}
	for ; c != nil; c = c.Parent() {
		if slices.Contains(processes, c) || c.Annotations[shell.OwnSignals] != "" {
			return true
		}
	}
	return false
}

// interruptAtHangup returns a context that ends when nobody sees the command's output any more.
func (a *app) interruptAtHangup(ctx context.Context, deps Deps, c *cobra.Command) (context.Context, func()) {
	if a.IO.Out != os.Stdout || deps.keepsItsSignals(c) {
		return ctx, func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	release := hangup.Interrupt(cancel)
	return ctx, func() { release(); cancel() }
}

// hasLostItsReader reports whether a command has ended only because nobody reads it, as in a pipeline with head.
func (a *app) hasLostItsReader(err error) bool {
	isCutOff := errors.Is(err, syscall.EPIPE) || errors.Is(err, context.Canceled)
	return isCutOff && a.IO.Out == os.Stdout && hangup.ReaderIsGone()
}
