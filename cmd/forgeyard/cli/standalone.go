// forgeyard standalone: set-up, a daemon and an agent on one machine, in one command.

package cli

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"runtime"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// standaloneCommand is nil for a program that lacks the daemon or the agent.
func (a *app) standaloneCommand(daemon, agent *cobra.Command) *cobra.Command {
	if daemon == nil || agent == nil {
		return nil
	}
	var db setup.Database
	var dir string
	var slots int
	c := &cobra.Command{
		Use: "standalone", Short: "Set up and run a daemon and an agent on this machine", Args: noArguments,
		Long: "Prepares the database and --dir the first time, then runs a daemon and an agent until SIGINT or SIGTERM. " +
			"Jobs run as this user. Settings are in standalone.ron in --dir. To grow into a cluster: forgeyard init --adopt.",
		Example: "  forgeyard standalone --postgres postgres://admin:PASSWORD@localhost/postgres",
		RunE: func(c *cobra.Command, _ []string) error {
			if err := a.checkDatabaseFlags(&db); err != nil {
				return err
			}
			dir, err := filepath.Abs(userinput.Path(dir))
			if err != nil {
				return err
			}
			files, err := setup.WriteStandalone(c.Context(), dir, db)
			if err != nil {
				return setupError(err)
			}
			cfg, err := config.Load(config.Options{File: files.Config, Environ: a.io.Environ})
			if err != nil {
				return err
			}
			in := func(name string) string { return filepath.Join(files.AgentDir, name) }
			err = errors.Join(daemon.ParseFlags([]string{"--config", files.Config}), agent.ParseFlags([]string{
				"--endpoints", cfg.Agents.Advertise, "--slots", strconv.Itoa(slots), "--dir", in("state"),
				"--cert", in("agent.crt"), "--key", in("agent.key"), "--ca", in("ca.crt"),
			}))
			if err != nil {
				return err
			}
			_, _ = fmt.Fprintf(a.io.Err, "settings: %s\nin another terminal: forgeyard run exec -- uname -a\n", clean(files.Config)) // a hint only
			return runTogether(c.Context(), daemon, agent)
		},
	}
	databaseFlags(c.Flags(), &db)
	c.Flags().StringVar(&dir, "dir", "~/.local/share/forgeyard", "`directory` for keys, settings and data")
	c.Flags().IntVar(&slots, "slots", min(runtime.NumCPU(), 4), "jobs that run at a time")
	return c
}

// runTogether ends both when either ends. The daemon outlives the agent, so that jobs can report their results.
func runTogether(ctx context.Context, daemon, agent *cobra.Command) error {
	agentCtx, stopAgent := context.WithCancel(ctx)
	defer stopAgent()
	daemonCtx, stopDaemon := context.WithCancel(context.WithoutCancel(ctx))
	defer stopDaemon()
	agent.SetContext(agentCtx)
	daemon.SetContext(daemonCtx)
	ended := make(chan error, 1)
	go func() {
		defer stopAgent()
		ended <- daemon.RunE(daemon, nil)
	}()
	err := agent.RunE(agent, nil)
	stopDaemon()
	return errors.Join(<-ended, err)
}
