// Package dev implements `forgeyard dev`: a whole fleet on this machine, and the commands that break and fix it.
package dev

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// agentCount is a flag value that must be at least 1, because a fleet without an agent runs no jobs.
type agentCount int

func (n *agentCount) String() string { return strconv.Itoa(int(*n)) }
func (n *agentCount) Type() string   { return "number" }

func (n *agentCount) Set(text string) error {
	count, err := strconv.Atoi(text)
	if err != nil || count < 1 {
		return errors.New("a fleet needs at least 1 agent to run jobs")
	}
	*n = agentCount(count)
	return nil
}

// stopBound is how long Ctrl-C waits for daemons, agents and PostgreSQL.
const stopBound = 20 * time.Second

// Command returns `forgeyard dev` with its sub-commands.
func Command() *cobra.Command {
	var opts runOptions
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run three daemons, three agents, three hosts and a PostgreSQL here",
		Long:  "Runs a real fleet of processes on this machine until Ctrl-C. Everything is temporary unless --keep names a directory.",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
			defer stop()
			return run(ctx, cmd.OutOrStdout(), opts)
		},
	}
	cmd.Flags().StringVar(&opts.keep, "keep", "", "keep everything in this new directory")
	cmd.Flags().BoolVar(&opts.example, "example", false, "push an example service once the fleet is ready, and follow its build and release (needs git and go)")
	opts.agents = 2
	cmd.Flags().Var(&opts.agents, "agents", "number of agents")
	cmd.Flags().IntVar(&opts.port, "port", fleet.DevPorts().
		Cluster, "the first node's port; the others follow from it, and ports in use are skipped; 0 picks any free ports")
	for _, verb := range []struct {
		use, short, done string
		meant            []string
	}{
		{"kill", "Kill a daemon, or a host with its services (SIGKILL)", "killed", []string{"stop"}},
		{"pause", "Stop a daemon or a host (SIGSTOP), as a long pause would", "paused", nil},
		{"resume", "Wake a paused daemon or host, or start a killed one again", "resumed", []string{"start", "restart", "continue"}},
		{"partition", "Cut a daemon or a host off from the rest of the fleet", "cut off", []string{"cut", "isolate"}},
		{"heal", "Restore the links of a daemon or a host", "healed", nil},
	} {
		cmd.AddCommand(&cobra.Command{
			Use: verb.use + " NODE|HOST", Short: verb.short, Args: cobra.ExactArgs(1), SuggestFor: verb.meant,
			RunE: func(cmd *cobra.Command, args []string) error {
				c, err := connect()
				if err != nil {
					return err
				}
				if err := c.act(verb.use, args[0]); err != nil {
					return err
				}
				view := "cluster status"
				if strings.HasPrefix(args[0], hostPrefix) {
					view = "host list"
				}
				fmt.Fprintf(cmd.OutOrStdout(), "%s %s. See it: forgeyard %s\n", args[0], verb.done, view)
				return nil
			},
		})
	}
	cmd.AddCommand(statusCommand(), crashCommand(), envCommand(), addCommand(), postgresCommand())
	return cmd
}

// runningFleet returns the status of this user's running fleet, ignoring the shell's variables.
func runningFleet() (Status, error) {
	c, err := connect()
	if errors.Is(err, errEnded) {
		c, err = connectTo(pointedAt())
	}
	if err != nil {
		return Status{}, err
	}
	return c.status()
}

func statusCommand() *cobra.Command {
	return &cobra.Command{
		Use: "status", Short: "Show the processes of the running fleet", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := runningFleet()
			if err != nil {
				return err
			}
			return printStatus(cmd.OutOrStdout(), s, outputFormat(cmd))
		},
	}
}

// outputFormat is the format that the global flag -o selects.
func outputFormat(cmd *cobra.Command) string {
	if f := cmd.Flag("output"); f != nil {
		return f.Value.String()
	}
	return ""
}

// printStatus prints s in the given format: a table, JSON, or only names. For "yaml" it also prints JSON, which is valid YAML.
func printStatus(w io.Writer, s Status, format string) error {
	switch format {
	case "json", "yaml":
		enc := json.NewEncoder(w)
		enc.SetIndent("", "  ")
		return enc.Encode(s)
	case "name":
		for _, n := range s.Nodes {
			fmt.Fprintf(w, "node/%s\n", n.Name)
		}
		for _, h := range s.Hosts {
			fmt.Fprintf(w, "host/%s\n", h.Name)
		}
		return nil
	}
	t := tabwriter.NewWriter(w, 0, 4, 2, ' ', 0)
	fmt.Fprintln(t, "NAME\tSTATE\tPID\tLINKS\tENDPOINT")
	for _, n := range slices.Concat(s.Nodes, s.Hosts) {
		links := "ok"
		if n.Cut {
			links = "cut"
		}
		pid := "-"
		if n.PID != 0 {
			pid = strconv.Itoa(n.PID)
		}
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\n", n.Name, n.State, pid, links, n.Endpoint)
	}
	fmt.Fprintln(t, logsLine(s.Dir))
	fmt.Fprintln(t, "Admin       unix://"+s.Dir+"/node-*/data/admin.sock")
	return t.Flush()
}

func envCommand() *cobra.Command {
	return &cobra.Command{
		Use: "env", Short: "Print shell settings: eval \"$(forgeyard dev env)\"", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := runningFleet()
			if err != nil {
				return err
			}
			exe, err := os.Executable()
			if err != nil {
				return err
			}
			fmt.Fprintf(cmd.OutOrStdout(), "export FORGEYARD_DEV=%q\nexport FORGEYARD_ENDPOINTS=%q\nexport PATH=%q:\"$PATH\"\n",
				s.Dir, strings.Join(s.Endpoints, ","), filepath.Dir(exe))
			fmt.Fprintf(cmd.OutOrStdout(), "export FORGEYARD_STEP_UP_ENDPOINTS=%q\n", adminEndpoints(s))
			return nil
		},
	}
}

type runOptions struct {
	keep    string
	example bool
	agents  agentCount
	port    int
}

// ports returns the documented ports, shifted so that the first is base. A base of 0 selects free ports.
func ports(base int) fleet.Ports {
	if base == 0 {
		return fleet.Ports{}
	}
	p := fleet.DevPorts()
	move := base - p.Cluster
	return fleet.Ports{Cluster: base, Agents: p.Agents + move, HTTP: p.HTTP + move, Step: p.Step}
}

// run implements `forgeyard dev`. It starts the fleet, prints the banner, waits for Ctrl-C, stops the fleet and reports what was removed.
func run(ctx context.Context, out io.Writer, o runOptions) (err error) {
	left, err := sweep()
	if err != nil {
		return fmt.Errorf("clean up after a development fleet that was killed: %w", err)
	}
	dir, temporary, err := makeDir(o.keep)
	if err != nil {
		return err
	}
	exe, err := os.Executable()
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "forgeyard dev: 3 daemons, %d agents and a trusted one, 3 hosts and a PostgreSQL on this machine\n%s\n",
		o.agents, keepText(temporary, dir))
	if left != "" {
		fmt.Fprintf(out, "  - removed %s, which a killed fleet had left\n", left)
	}
	f, err := fleet.Start(ctx, fleet.Options{
		Dir: dir, Binary: exe, Agents: int(o.agents), Hosts: 3, Ports: ports(o.port), Progress: progressPrinter(out),
		Downloads: true, Modules: true, Rolling: true, Git: true, Secrets: true,
		HTTPPort: freePort(8000), HTTPSPort: freePort(8443), Env: []string{fleet.CrashEnv},
	})
	switch {
	case err != nil && ctx.Err() != nil && temporary: // The user pressed Ctrl-C while the fleet was starting.
		return errors.Join(ctx.Err(), os.RemoveAll(dir))
	case err != nil:
		return errors.Join(err, fmt.Errorf("the logs are kept in %s", dir))
	}
	defer func() { err = errors.Join(err, end(out, f, temporary)) }()
	control, err := openControl(f)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, control.close()) }()
	if err := labelHosts(ctx, f); err != nil && ctx.Err() == nil {
		return err
	}
	if err := point(dir); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, unpoint(dir)) }()
	printPlaces(out, f, exe)
	if o.example {
		if err := runExample(ctx, out, f); err != nil && ctx.Err() == nil {
			fmt.Fprintf(out, "  ! example: %v\n", err)
		}
	}
	if ctx.Err() == nil {
		printBanner(ctx, out, f)
	}
	<-ctx.Done()
	fmt.Fprintln(out, "\nstopping agents, hosts, daemons and PostgreSQL")
	return nil
}

// end stops the fleet, removes its directory if that is temporary, and prints whether it was kept or removed.
func end(out io.Writer, f *fleet.Fleet, temporary bool) error {
	err := stopFleet(f)
	if !temporary {
		fmt.Fprintf(out, "stopped; kept %s\n", f.Dir())
		return err
	}
	err = errors.Join(err, runner.RemoveTree(f.Dir()))
	fmt.Fprintf(out, "stopped; removed %s\n", f.Dir())
	return err
}

func stopFleet(f *fleet.Fleet) error {
	ctx, cancel := context.WithTimeout(context.Background(), stopBound)
	defer cancel()
	return f.Stop(ctx)
}
