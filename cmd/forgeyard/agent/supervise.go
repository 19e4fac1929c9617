// This file contains the other duties of the agent's program, which are supervising one job and handling signals.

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

// onSignals calls shutDown at the first SIGINT or SIGTERM, and hurry at the second. A third signal is not caught, and
// kills the process. It catches even the first signal itself, because an embedding program's context may ignore signals.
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
