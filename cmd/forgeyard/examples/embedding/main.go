// Command embedding is forgeyard with one more module: a counter that exactly one daemon increments.
// It uses only public packages, so it can be copied into a module of your own. See docs/embedding.md.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/agent"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
)

func main() { os.Exit(run()) }

func run() int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the process at once
	build := cli.BuildVersion("")
	return cli.Run(ctx, cli.System(), cli.Deps{
		Daemon: daemon.CommandWith(build, counterModule),
		Agent:  agent.Command(build.Version),
	}, os.Args[1:])
}
