// This file implements the agent's subcommand that supervises one job, and the agent's signal handling.

package agent

import (
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/roles/runner"
)

// superviseName is the subcommand that runs a supervisor, the process between the agent and a job's processes.
const superviseName = "supervise"

func supervise() *cobra.Command {
	return &cobra.Command{
		Use: superviseName, Hidden: true, Args: cobra.NoArgs,
		Short: "Run one job's processes (started only by an agent)",
		RunE:  func(*cobra.Command, []string) error { return runner.Supervise() },
	}
}

// onSignals calls "shutDown" at the first SIGINT or SIGTERM, and "hurry" at the second. A third signal kills the process. It does
// not rely on a context for the first signal, because a program that embeds the agent may not cancel its context on signals.
func onSignals(shutDown, hurry func()) (stop func()) {
	signals, quit, ended := make(chan os.Signal, 2), make(chan struct{}), make(chan struct{})
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	go func() {
		defer close(ended)
		for range 2 {
			select {
			case <-signals:
				shutDown()
			case <-quit:
				return
			}
		}
		signal.Stop(signals)
		hurry()
	}()
	return func() { signal.Stop(signals); close(quit); <-ended }
}
