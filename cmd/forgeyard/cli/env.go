// forgeyard env: the command group, and set, list, status, logs and delete.

package cli

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/runfile"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (a *app) envCommand() *cobra.Command {
	c := group(&cobra.Command{
		Use: "env", Short: "Deploy your own services to your hosts",
		Long: "An environment is one project's service on the hosts that carry its labels.\nENV is PROJECT/NAME, such as shop/production.",
	})
	add(c, "Describe:", a.envSetCommand(), a.envDeleteCommand())
	add(c, "Change what runs:", a.envPlanCommand(), a.envDeployCommand(), a.envAbortCommand(), a.envRollbackCommand(), a.envRestartCommand(), a.envStopCommand())
	add(c, "Look:", a.envListCommand(), a.envStatusCommand(), a.envHistoryCommand(), a.envReceiptCommand(), a.envLogsCommand())
	return c
}

// withEnv makes a command's function of one that takes the environment's name and the other arguments.
func withEnv(run func(c *cobra.Command, name string, rest []string) error) func(*cobra.Command, []string) error {
	return func(c *cobra.Command, given []string) error {
		name := given[0]
		if strings.Count(name, "/") == 2 { // as -o name prints it
			name = strings.TrimPrefix(name, "environment/")
		}
		if model.CheckName(name) != nil {
			return usagef("for example shop/production; see: forgeyard env list", "%.140q is not PROJECT/NAME in lower case", name)
		}
		return run(c, name, given[1:])
	}
}

const environmentExample = `  name: shop/production
  hosts: [env=production, role=web]  # a host must carry all these labels
  listen: ":8080"                    # for an HTTP service
  env: {LOG_LEVEL: info}
  follow: shop/stable                # deploy what this channel publishes
  rollout: {canary: 1, soak: 2m}     # the default is all at once`

func (a *app) envSetCommand() *cobra.Command {
	return &cobra.Command{
		Use: "set FILE", Short: "Create an environment, or change its settings", Args: args(1, 1, "FILE"), Example: environmentExample,
		Long: "Store an environment's settings from a YAML file, or from standard input with -. A running service gets them with its next deployment.",
		RunE: func(c *cobra.Command, given []string) error {
			in := a.io.In
			if given[0] != "-" {
				f, err := os.Open(userinput.Path(given[0]))
				if err != nil {
					return usagef("what a file holds: forgeyard env set --help", "the environment's file cannot be read: %s", err.Error())
				}
				defer f.Close()
				in = f
			}
			settings, err := runfile.ReadEnvironment(given[0], in)
			if err != nil {
				return usagef("nothing was changed; what a file holds: forgeyard env set --help", "%s", err.Error())
			}
			e, err := call1(c.Context(), a, (*client.Client).SetEnvironment, settings)
			if err != nil {
				return err
			}
			return a.print(environmentResult(e))
		},
	}
}

func (a *app) envDeleteCommand() *cobra.Command {
	var yes bool
	c := &cobra.Command{
		Use: "delete ENV", Short: "Delete a stopped environment, and its files on the hosts", Args: args(1, 1, "ENV"),
		RunE: withEnv(func(c *cobra.Command, name string, _ []string) error {
			e, err := call1(c.Context(), a, (*client.Client).Environment, name)
			if err != nil {
				return err
			}
			if err := a.confirm(c.Context(), yes, "the hosts delete its revisions and its output", "Delete "+e.Name+"?"); err != nil {
				return err
			}
			if e, err = call1(c.Context(), a, (*client.Client).DeleteEnvironment, name); err != nil {
				return err
			}
			return a.print(result{doc: e, names: []string{"environment/" + e.Name}, draw: func(p *painter) { p.line("%s is deleted; its history stays", e.Name) }})
		}),
	}
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	return c
}

func (a *app) envListCommand() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List environments", Args: noArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			l, err := call(c.Context(), a, (*client.Client).Environments)
			if err != nil {
				return err
			}
			var names []string
			for _, e := range l.Environments {
				names = append(names, "environment/"+e.Name)
			}
			return a.print(result{doc: l, names: names, draw: func(p *painter) { p.environments(l.Environments) }})
		},
	}
}

func (p *painter) environments(all []model.Environment) {
	if len(all) == 0 {
		p.line("no environments; create one with: forgeyard env set FILE")
		return
	}
	var rows [][]cell
	for _, e := range all {
		version, latest := "", ""
		if e.Live != nil {
			version = e.Live.Version
		}
		if e.Latest != nil {
			latest = rolloutSummary(*e.Latest)
		}
		rows = append(rows, append([]cell{plain(e.Name), p.environmentState(e)}, cells(version, fmt.Sprintf("%d/%d", hostsServing(e), len(e.Hosts)), e.Settings.Follow, latest)...))
	}
	p.table([]column{{head: "ENVIRONMENT"}, {head: "STATE"}, {head: "VERSION"}, {head: "HOSTS"}, {head: "FOLLOWS", drop: 2}, {head: "LATEST", drop: 1}}, rows)
}

func hostsServing(e model.Environment) (n int) {
	for _, h := range e.Hosts {
		if h.Present && h.Current && h.Healthy {
			n++
		}
	}
	return n
}

func (p *painter) environmentState(e model.Environment) cell {
	switch {
	case e.Latest != nil && !e.Latest.State.Final():
		return p.warn("changing")
	case e.Live == nil:
		return plain("new")
	case e.Live.Action == model.Stop:
		return plain("stopped")
	case len(e.Hosts) == 0 || hostsServing(e) < len(e.Hosts):
		return p.bad("degraded")
	}
	return p.good("live")
}

func environmentResult(e model.Environment) result {
	return result{doc: e, names: []string{"environment/" + e.Name}, draw: func(p *painter) {
		p.line("%s  %s", p.environmentState(e), e.Name)
		facts := [][2]string{{"labels", strings.Join(e.Settings.Hosts, ", ")}, {"listen", e.Settings.Listen}, {"follows", e.Settings.Follow}}
		if r := e.Live; r != nil && r.Action != model.Stop {
			facts = append(facts, [2]string{"live", fmt.Sprintf("%s, revision %.12s, %s by %s", r.Version, r.Revision, since(*r.FinishedAt), r.RequestedBy)})
		}
		if r := e.Latest; r != nil {
			facts = append(facts, [2]string{"latest", rolloutSummary(*r)}, [2]string{"reason", r.Reason})
		}
		switch {
		case len(e.Hosts) == 0:
			facts = append(facts, [2]string{"next", "no host has these labels; give them with: forgeyard host label HOST " + strings.Join(e.Settings.Hosts, " ")})
		case e.Changed:
			facts = append(facts, [2]string{"next", "the settings have changed; apply them with: forgeyard env deploy " + e.Name})
		case e.Live == nil && e.Latest == nil && e.Settings.Follow == "":
			facts = append(facts, [2]string{"next", "forgeyard env deploy " + e.Name + " VERSION --wait"})
		}
		p.labelled(facts)
		p.hostStatuses(e.Hosts, e.Latest != nil && e.Latest.State == model.Running)
	}}
}

func (p *painter) hostStatuses(hosts []model.HostStatus, steps bool) {
	var rows [][]cell
	for _, h := range hosts {
		state := p.good("healthy")
		switch {
		case !h.Present:
			state = p.bad("absent")
		case h.Holds:
			state = p.bad("holds")
		case h.Version == "":
			state = plain("idle")
		case !h.Healthy:
			state = p.bad("unhealthy")
		case !h.Current && !steps:
			state = p.warn("behind")
		}
		row := append([]cell{plain(h.Name), state}, cells(h.Version, strconv.Itoa(h.Restarts), cmp.Or(h.Rejected, h.Problem, h.Failure))...)
		if steps {
			row[3] = plain(string(h.Step))
		}
		rows = append(rows, row)
	}
	fourth := column{head: "RESTARTS", drop: 2}
	if steps {
		fourth = column{head: "STEP"}
	}
	if rows != nil {
		p.line("")
		p.table([]column{{head: "HOST"}, {head: "STATE"}, {head: "SERVES"}, fourth, {head: "DETAIL", drop: 1}}, rows)
	}
}

func (a *app) envStatusCommand() *cobra.Command {
	var watch bool
	c := &cobra.Command{
		Use: "status ENV", Short: "Show what is live, and what each host serves", Args: args(1, 1, "ENV"),
		RunE: withEnv(func(c *cobra.Command, name string, _ []string) error {
			if watch {
				return a.watch(c.Context(), func(ctx context.Context) (any, func(*painter), error) {
					e, err := call1(ctx, a, (*client.Client).Environment, name)
					return e, environmentResult(e).draw, err
				})
			}
			e, err := call1(c.Context(), a, (*client.Client).Environment, name)
			if err != nil {
				return err
			}
			return a.print(environmentResult(e))
		}),
	}
	c.Flags().BoolVarP(&watch, "watch", "w", false, "follow changes until Ctrl-C")
	return c
}

func (a *app) envLogsCommand() *cobra.Command {
	var lines int
	c := &cobra.Command{
		Use: "logs ENV [HOST]", Short: "Show the last lines of a service's output", Args: args(1, 2, "ENV [HOST]"),
		RunE: withEnv(func(c *cobra.Command, name string, host []string) error {
			logs, err := call3(c.Context(), a, (*client.Client).ServiceLogs, name, first(host), cmp.Or(lines, -1)) // the daemon must refuse --lines 0
			if err != nil {
				return err
			}
			return a.print(result{doc: logs, draw: func(p *painter) {
				for _, h := range logs.Hosts {
					for line := range strings.Lines(h.Text) {
						p.line("%s | %s", h.Host, strings.TrimRight(line, "\r\n"))
					}
					if h.Error != "" {
						p.line("%s | %s", h.Host, p.bad("no output: "+h.Error))
					}
				}
				if len(logs.Hosts) == 0 {
					p.line("no host has run it yet")
				}
				if logs.Omitted > 0 {
					p.line("%d more hosts; name one to read it", logs.Omitted)
				}
			}})
		}),
	}
	c.Flags().IntVarP(&lines, "lines", "n", 100, "lines of each host, up to 2000")
	return c
}
