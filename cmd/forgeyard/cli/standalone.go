// This file implements forgeyard standalone: set-up, a daemon and an agent on one machine, in one command.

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
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// standaloneCommand returns `forgeyard standalone`, or nil if the program has no daemon or no agent command.
func (a *app) standaloneCommand(deps Deps) *cobra.Command {
	daemon, agent := deps.Daemon, deps.Agent
	if daemon == nil || agent == nil {
		return nil
	}
	var db setup.Database
	var dir string
	var slots int
	var asHost bool
	c := &cobra.Command{
		Use: "standalone", Short: "Set up and run a daemon and an agent on this machine", Args: shell.NoArguments,
		Annotations: map[string]string{shell.OwnSignals: "true"},
		Long: "Prepares the database and --dir the first time, then runs a daemon and an agent until SIGINT or SIGTERM. " +
			"Jobs run as this user, so any of them can read the stored secrets. Settings are in standalone.ron in --dir. " +
			"To grow into a cluster: forgeyard init --adopt.",
		Example: "  forgeyard standalone --postgres postgres://admin:PASSWORD@localhost/postgres",
		RunE: func(c *cobra.Command, _ []string) error {
			if err := a.checkDatabaseFlags(&db); err != nil {
				return err
			}
			dir, err := filepath.Abs(userinput.Path(dir))
			if err != nil {
				return err
			}
			files, err := a.writeStandalone(c.Context(), dir, db)
			if err != nil {
				return setupError(err)
			}
			if err := setup.RenewStandalone(dir); err != nil {
				a.Note("warning: the certificates were not renewed: %v", err)
			}
			cfg, err := config.Load(config.Options{File: files.Config, Environ: a.IO.Environ})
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
			others := []*cobra.Command{agent}
			if deps.TrustedAgent != nil {
				if trusted, err := trustedAgent(deps.TrustedAgent, dir, cfg.Config, slots); err != nil {
					// This is only a warning, because the operator may have moved the CA's key to a safe place.
					a.Note("warning: jobs get no stored secrets: %v", err)
				} else {
					others = append(others, trusted)
				}
			}
			if asHost {
				if err := prepareHost(deps, dir, cfg.Agents.Advertise); err != nil {
					return err
				}
				others = append(others, deps.HostKeep, deps.HostRun)
			}
			// This is only a hint, so a write error is ignored.
			_, _ = fmt.Fprintf(a.IO.Err, "settings: %s\nin another terminal: forgeyard run exec -- uname -a\n", shell.Clean(files.Config))
			return runTogether(c.Context(), daemon, others)
		},
	}
	databaseFlags(c.Flags(), &db)
	c.Flags().StringVar(&dir, "dir", "~/.local/share/forgeyard", "`directory` for keys, settings and data")
	c.Flags().IntVar(&slots, "slots", min(runtime.NumCPU(), 4), "maximum number of jobs that run at the same time")
	if deps.HostKeep != nil && deps.HostRun != nil {
		c.Flags().BoolVar(&asHost, "host", false, "also run services here, as the host named local; jobs can then read their secrets")
	}
	return c
}

// writeStandalone sets up the files for `forgeyard standalone`. It logs in as the local PostgreSQL's
// administrator only the first time, so that later starts need neither sudo nor a running PostgreSQL.
func (a *app) writeStandalone(ctx context.Context, dir string, db setup.Database) (files setup.Standalone, err error) {
	if db.Admin == setup.LocalPostgres && setup.HasStandalone(dir) {
		db.Admin = ""
	}
	err = a.withAdmin(ctx, &db, func() error { files, err = setup.WriteStandalone(ctx, dir, db); return err })
	return files, err
}

func prepareHost(deps Deps, dir, endpoint string) error {
	dir, err := setup.WriteStandaloneHost(dir)
	if err != nil {
		return err
	}
	in := func(name string) string { return filepath.Join(dir, name) }
	return errors.Join(deps.HostKeep.ParseFlags([]string{"--dir", dir, "--name", "local"}), deps.HostRun.ParseFlags([]string{
		"--dir", dir, "--endpoints", endpoint, "--cert", in("host.crt"), "--key", in("host.key"), "--ca", in("ca.crt"),
	}))
}

// runTogether runs the commands, and stops all of them when one returns. The daemon outlives the others, so that jobs
// can report their results.
func runTogether(ctx context.Context, daemon *cobra.Command, others []*cobra.Command) error {
	othersCtx, stopOthers := context.WithCancel(ctx)
	defer stopOthers()
	daemonCtx, stopDaemon := context.WithCancel(context.WithoutCancel(ctx))
	defer stopDaemon()
	start := func(ctx context.Context, c *cobra.Command, ended chan<- error) {
		c.SetContext(ctx)
		go func() {
			defer stopOthers()
			ended <- c.RunE(c, nil)
		}()
	}
	daemonEnded, otherEnded := make(chan error, 1), make(chan error, len(others))
	start(daemonCtx, daemon, daemonEnded)
	for _, c := range others {
		start(othersCtx, c, otherEnded)
	}
	var err error
	for range others {
		err = errors.Join(err, <-otherEnded)
	}
	stopDaemon()
	return errors.Join(<-daemonEnded, err)
}
