// Package program is the main function of forgeyard, and of every program that embeds Forgeyard:
//
//	func main() { program.Main(myModule) }
//
// Package roles/module describes a module, and docs/embedding.md shows a whole one with its test.
package program

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/agent"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/host"
	"github.com/forgeyard/forgeyard/roles/module"
)

// Main runs the command line with every command of an installed fleet, and exits the process. The daemon has the given
// modules beside Forgeyard's own. SIGINT and SIGTERM stop a command gracefully.
func Main(modules ...module.New) { MainWith(Options{}, modules...) }

// Options holds a program's rarely needed settings. Main uses the zero value.
type Options struct {
	// Version is the program's version. If it is empty, the version comes from Go's build information.
	Version string
	// Outside lets the program change a daemon's external dependencies, for example to add release
	// publishers or a deployment loader. It is called once, before the daemon opens its sockets.
	Outside func(*daemon.Outside)
	// Dev and Demo are the commands of package cmd/forgeyard/dev. They are optional because they link the test harness.
	Dev, Demo *cobra.Command
}

// MainWith is Main with options.
func MainWith(opts Options, modules ...module.New) { os.Exit(run(opts, modules)) }

func run(opts Options, modules []module.New) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // Unregister the handler after the first signal, so that a second one ends the process at once.
	build := cli.BuildVersion(opts.Version)
	adjust := func(out *daemon.Outside) {
		out.Modules = modules
		if opts.Outside != nil {
			opts.Outside(out)
		}
	}
	return cli.Run(ctx, cli.System(), cli.Deps{
		Daemon: daemon.CommandWithOutside(build, adjust), Agent: agent.Command(build.Version), TrustedAgent: agent.Command(build.Version),
		HostKeep: host.KeepCommand(), HostRun: host.RunCommand(build.Version), HostUser: host.UserCommand(), HostAddress: host.AddressCommand(),
		Dev: opts.Dev, Demo: opts.Demo, Version: opts.Version,
	}, os.Args[1:])
}
