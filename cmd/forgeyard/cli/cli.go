// Package cli implements Forgeyard's command line. All commands share the same output formats and exit codes.
//
// This file builds the command tree.
package cli

import (
	"cmp"
	"context"
	"errors"
	"net/http"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/clustercmd"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/deliverycmd"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/runcmd"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/secretcmd"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/servicecmd"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
)

// Deps holds the commands and settings that other packages supply to the command tree. A nil command is left out.
type Deps struct {
	Daemon *cobra.Command
	Agent  *cobra.Command
	Dev    *cobra.Command
	Demo   *cobra.Command
	// TrustedAgent is a second instance of the Agent command. `standalone` runs it for the jobs that use stored secrets.
	TrustedAgent *cobra.Command
	// HostKeep and HostRun are the commands for a host's two processes: the keeper, which runs the services, and the link, which connects to a daemon.
	HostKeep, HostRun *cobra.Command
	// HostUser changes the user of an environment on its host.
	HostUser *cobra.Command
	// HostAddress changes the private address of a running keeper.
	HostAddress *cobra.Command
	// Version is the version of this binary. For the default, see BuildVersion.
	Version string
	// Transport carries the calls of the API in place of the network, and handles TLS and credentials itself. It may be
	// nil.
	Transport http.RoundTripper
}

// app wraps the state of one CLI invocation, so that this package can add methods to it.
type app struct{ *shell.App }

// Run executes one command line and returns its exit code. args are without the program's name.
// The caller must end ctx on SIGINT and SIGTERM; program.Main does that, and fills in deps.
func Run(ctx context.Context, io shell.IO, deps Deps, args []string) int {
	a := &app{&shell.App{IO: io, Transport: deps.Transport}}
	root := a.tree(deps)
	root.SetArgs(append([]string{}, args...)) // Never pass nil, because cobra would then parse os.Args.
	// The error is ignored, because the execution reports an unknown command.
	wanted, _, _ := root.Find(args)
	ctx, release := a.interruptAtHangup(ctx, deps, wanted)
	defer release()
	defer a.Close()
	if ran, err := root.ExecuteContextC(ctx); a.hasLostItsReader(err) {
		return exitBrokenPipe
	} else if err != nil {
		if wrong := (*shell.UsageError)(nil); errors.As(err, &wrong) && !a.Structured() {
			a.Format = cmp.Or(shell.WantedFormat(args), a.Format)
		}
		return a.Report(explainGuess(ran, args, shell.CobraError(ran, err)))
	}
	return shell.ExitOK
}

// New returns the command tree, for documentation and for tests that walk it.
func New(deps Deps) *cobra.Command {
	root := (&app{&shell.App{IO: shell.System()}}).tree(deps)
	foldTexts(root, helpWidth)
	return root
}

func (a *app) tree(deps Deps) *cobra.Command {
	root := &cobra.Command{
		Use:   "forgeyard",
		Short: "Deploy your applications to your own Linux servers",
		Long: "Forgeyard deploys your applications to your own Linux servers, with HTTPS, backups and automatic rollbacks. " +
			"It can also test and release each git push.\n\n" +
			"To install a fleet, begin with forgeyard init --help.",
	}
	if deps.Dev != nil {
		root.Long += " To try Forgeyard on this machine, run forgeyard dev --example."
	}
	root.Version = versionLine(BuildVersion(deps.Version))
	root.SetVersionTemplate("{{.Version}}\n")
	root.Flags().Bool("version", false, "show the version of this binary")
	shell.Group(root)
	root.SilenceErrors, root.SilenceUsage = true, true
	root.SetIn(a.IO.In)
	root.SetOut(a.IO.Out)
	root.SetErr(a.IO.Err)
	root.SetFlagErrorFunc(shell.FlagError)
	a.Globals(root)
	env := servicecmd.EnvCommand(a.App, secretcmd.ReadVariables, secretcmd.ReadValue)
	shell.Add(env, "Protect its data:", a.envReplicateCommand())
	shell.Add(root, "Applications and builds:", servicecmd.ShipCommand(a.App), env, secretcmd.Command(a.App),
		servicecmd.DomainCommand(a.App), deliverycmd.RepoCommand(a.App), deliverycmd.BuildCommand(a.App), runcmd.RunCommand(a.App),
		deliverycmd.ReleaseCommand(a.App), clustercmd.ConsoleCommand(a.App), a.connectCommand(), a.loginCommand(), a.logoutCommand())
	shell.Add(root, "Operate the fleet:", clustercmd.ClusterCommand(a.App), clustercmd.NodeCommand(a.App), runcmd.AgentsCommand(a.App),
		servicecmd.HostCommand(a.App, deps.HostKeep, deps.HostRun, deps.HostUser, deps.HostAddress), clustercmd.ActorsCommand(a.App),
		clustercmd.AuditCommand(a.App), deliverycmd.NotifyCommand(a.App), deliverycmd.DeployCommand(a.App), runcmd.QueuesCommand(a.App),
		runcmd.EventsCommand(a.App), a.sessionCommand(), clustercmd.GcCommand(a.App), clustercmd.MigrateCommand(a.App))
	shell.Add(root, "Set up:", a.initCommand(), a.recipeCommand(), a.withChosenFolder(a.fleetCommand()),
		a.pkiCommand(), a.tokenCommand(), a.configCommand(), a.monitoringCommand())
	shell.Add(root, "Processes:", deps.Dev, deps.Demo, a.standaloneCommand(deps), deps.Daemon, deps.Agent)
	shell.Add(root, "", a.explainCommand(), a.versionCommand(deps.Version))
	acceptUsualForms(root)
	servicecmd.CompleteNames(a.App, root)
	fitHelp(root, a.IO.Width)
	return root
}
