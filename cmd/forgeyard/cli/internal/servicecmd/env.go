// This file implements forgeyard env: the command group, and list, status, logs and delete.

package servicecmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/deliverycmd"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (a *app) envCommand(read VariablesReader, readSecret SecretReader) *cobra.Command {
	c := shell.Group(&cobra.Command{
		Use: "env", Short: "Deploy your applications, and back up and restore their data",
		Long: "An environment is one project's service on the hosts that carry its labels.\nENV is PROJECT/NAME, such as shop/production.",
	})
	shell.Add(c, "Describe:", a.envSetCommand(), a.envSettingsCommand(), a.envDeleteCommand())
	shell.Add(c, "Change what runs:", a.envPlanCommand(), a.envDeployCommand(), a.envAbortCommand(),
		a.envRollbackCommand(), a.envUndoCommand(), a.envRestartCommand(), a.envVarCommand(read, readSecret), a.envStopCommand(), a.envMaintenanceCommand())
	shell.Add(c, "Run a command:", a.envExecCommand(), a.envTasksCommand(), a.envTunnelCommand())
	shell.Add(c, "Protect its data:", a.envBackupCommand(read), a.envRestoreCommand(), a.envMoveCommand(), a.envHomeCommand())
	shell.Add(c, "Look:", a.envListCommand(), a.envStatusCommand(), a.envHistoryCommand(), a.envReceiptCommand(),
		a.envServiceCommand(), a.envLogsCommand(), a.envChangesCommand())
	return c
}

// withEnv adapts a function that takes the environment's name and the remaining arguments to a command's RunE.
func withEnv(run func(c *cobra.Command, name string, rest []string) error) func(*cobra.Command, []string) error {
	return func(c *cobra.Command, given []string) error {
		name := given[0]
		if strings.Count(name, "/") == 2 { // Also accept environment/PROJECT/NAME, which `-o name` prints.
			name = strings.TrimPrefix(name, "environment/")
		}
		if model.CheckName(name) != nil {
			return shell.Usagef("for example shop/production; see: forgeyard env list", "%.140q is not PROJECT/NAME in lower case", name)
		}
		return run(c, name, given[1:])
	}
}

func (a *app) envDeleteCommand() *cobra.Command {
	var yes, preview bool
	c := &cobra.Command{
		Use: "delete ENV", Short: "Delete a preview or a stopped environment; a copy loses its data",
		Args: shell.Args(1, 1, "ENV"),
		RunE: withEnv(func(c *cobra.Command, name string, _ []string) error {
			if preview {
				return a.erasePreview(c.Context(), name, true)
			}
			e, err := shell.Call1(c.Context(), a.App, (*client.Client).Environment, name)
			if err != nil {
				return err
			} else if e.Settings.IsPreview() {
				return a.erasePreview(c.Context(), name, yes)
			}
			stay := volumesStay(e)
			warning := strings.TrimSuffix("the hosts delete its revisions and its output; "+stay, "; ")
			if err := a.Confirm(c.Context(), yes, warning+whereItRuns(e), "Delete "+e.Name+"?"); err != nil {
				return err
			}
			if e, err = shell.Call1(c.Context(), a.App, (*client.Client).DeleteEnvironment, name); err != nil {
				return err
			}
			return a.Print(shell.Result{Doc: e, Names: []string{"environment/" + e.Name}, Draw: func(p *shell.Painter) {
				p.Line("%s is deleted; its history stays", e.Name)
				if stay != "" {
					p.Prose("%s", stay)
				}
			}})
		}),
	}
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	c.Flags().BoolVar(&preview, "preview", false, "erase only a preview, without asking; it need not exist")
	return c
}

func (a *app) envListCommand() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List environments", Args: shell.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			l, err := shell.Call(c.Context(), a.App, (*client.Client).Environments)
			if err != nil {
				return err
			}
			var names []string
			for _, e := range l.Environments {
				names = append(names, "environment/"+e.Name)
			}
			return a.Print(shell.Result{Doc: l, Names: names, Draw: func(p *shell.Painter) { drawEnvironments(p, l.Environments) }})
		},
	}
}

func drawEnvironments(p *shell.Painter, all []model.Environment) {
	if len(all) == 0 {
		p.Prose("no environments; create one with: forgeyard env set FILE")
		return
	}
	var rows [][]shell.Cell
	defer drawPreviews(p, all)
	for _, e := range all {
		if e.Settings.Preview != nil {
			continue
		}
		version, latest := "", ""
		if e.Live != nil {
			version = p.VersionCell(e.Name, e.Live.Version).String()
		}
		if r := e.Latest; r != nil {
			named := *r
			if e.Live == nil || r.Version != e.Live.Version { // Otherwise the row has the name already.
				named.Version = p.VersionCell(e.Name, r.Version).String()
			}
			latest = envops.Summary(named)
		}
		rows = append(rows, append([]shell.Cell{shell.Plain(e.Name), environmentStateCell(p, e)},
			shell.Cells(version, fmt.Sprintf("%d/%d", hostsServing(e), len(e.Hosts)), e.Settings.Follow, latest)...))
	}
	p.Table([]shell.Column{
		{Head: "ENVIRONMENT"}, {Head: "STATE"}, {Head: "VERSION"}, {Head: "HOSTS"}, {Head: "FOLLOWS", Drop: 2}, {Head: "LATEST", Drop: 1},
	}, rows)
}

func hostsServing(e model.Environment) (n int) {
	for _, h := range e.Hosts {
		if envops.Serves(h) {
			n++
		}
	}
	return n
}

func environmentStateCell(p *shell.Painter, e model.Environment) shell.Cell {
	switch state := e.Summarize(); {
	case state == model.StateDown, state == model.StateFailing:
		return p.Bad(e.Headline())
	case state == model.StateNew, state == model.StateStopped:
		return shell.Plain(e.Headline())
	case e.Headline() == string(model.StateLive):
		return p.Good(e.Headline())
	}
	return p.Warn(e.Headline())
}

func hostStateCell(p *shell.Painter, state model.HostState) shell.Cell {
	switch state {
	case model.HostHealthy:
		return p.Good(string(state))
	case model.HostIdle:
		return shell.Plain(string(state))
	case model.HostAbsent, model.HostStopping, model.HostHolds, model.HostUnhealthy:
		return p.Bad(string(state))
	}
	return p.Warn(string(state))
}

func environmentResult(e model.Environment) shell.Result {
	return shell.Result{Doc: e, Names: []string{"environment/" + e.Name}, Draw: func(p *shell.Painter) {
		p.Line("%s  %s", environmentStateCell(p, e), e.Name)
		facts := [][2]string{{"labels", strings.Join(e.Settings.Hosts, ", ")}, {"listen", e.Settings.Listen}, {"follows", e.Settings.Follow}}
		facts = append(facts, [2]string{"copy of", e.Settings.CopyOf})
		if v := e.Preview; v != nil && !v.ExpiresAt.IsZero() {
			facts = append(facts, [2]string{
				"preview", v.Address + ", until " + shell.Stamp(v.ExpiresAt) + " if unused",
			})
		}
		if !e.Settings.RunsBackground() {
			facts = append(facts, [2]string{"background", "workers and scheduled tasks are off; background: true in its file turns them on"})
		}
		outage := e.Outage()
		if outage != nil {
			cause := p.Names.Prose(e.Name, outage.Detail)
			facts = append([][2]string{{"cause", cause}, {"fix", outage.Fix}}, facts...)
		}
		if envops.HasUnknownHost(e) && e.Health != nil && len(e.Health.Problems) > 0 {
			cause := e.Health.Problems[0]
			facts = append([][2]string{{"cause", cause.Detail}, {"fix", cause.Fix}}, facts...)
		}
		facts = slices.Concat(alarmFacts(e), usedDownFacts(e), mismatchFacts(p.Names, e), maintenanceFacts(e),
			facts, accessFacts(e))
		facts = append(facts, routeFacts(e)...)
		if r := e.Live; r != nil && r.Action != model.Stop {
			facts = append(facts, [2]string{
				"live", fmt.Sprintf("%s, revision %.12s, %s by %s",
					p.Names.Name(e.Name, r.Version), r.Revision, deliverycmd.Since(*r.FinishedAt), r.Requester()),
			})
		}
		var undone []string
		for _, version := range e.UndoneVersions {
			undone = append(undone, p.Names.Name(e.Name, version).String())
		}
		facts = append(facts, [2]string{"undone", strings.Join(undone, ", ")})
		if r := e.Latest; r != nil {
			facts = append(facts, [2]string{"latest", p.Names.Prose(e.Name, envops.Summary(*r))},
				[2]string{"reason", p.Names.Prose(e.Name, r.Reason)})
		}
		facts = append(facts, [2]string{"failing", e.Failure}, [2]string{"behind", p.Names.Prose(e.Name, e.Behind)})
		if t := e.LastHour; t != nil {
			facts = append(facts, [2]string{"last hour", t.Counts()}, [2]string{"latency", t.Latency()})
		}
		if len(e.NewerSecrets) > 0 {
			facts = append(facts, [2]string{
				"secrets", "a newer value of " + strings.Join(e.NewerSecrets, ", ") + " waits for: forgeyard env restart " + e.Name,
			})
		}
		facts = append(facts, dataFacts(e.Data)...)
		p.Labelled(append(facts, [2]string{"next", nextStep(e)}))
		drawHostStatuses(p, e)
		if len(e.Domains) > 0 {
			p.Line("")
			drawDomains(p, e.Domains, false)
		}
		if len(e.Tasks) > 0 {
			p.Line("")
			drawTasks(p, e.Tasks)
		}
	}}
}

func usedDownFacts(e model.Environment) (facts [][2]string) {
	for _, outage := range slices.Concat(e.UsedDown, e.UnsafeData) {
		facts = append(facts, [2]string{"warning", outage})
	}
	return facts
}

// nextStep returns what an environment waits for, or "".
func nextStep(e model.Environment) string {
	switch {
	case e.Outage() != nil: // The outage's own fix comes first.
	case len(e.Hosts) == 0 && (e.Data == nil || e.Data.Home == ""):
		return "no host has these labels; give them with: forgeyard host label HOST " + strings.Join(e.Settings.Hosts, " ")
	case e.Changed:
		return "the settings have changed; apply them with: forgeyard env deploy " + e.Name
	case e.Live == nil && e.Latest == nil && e.Settings.Follow == "":
		return "forgeyard ship " + e.Name + ", or for a release: forgeyard env deploy " + e.Name + " VERSION --wait"
	}
	return ""
}

func drawHostStatuses(p *shell.Painter, e model.Environment) {
	hosts := e.Hosts
	steps := e.Latest != nil && e.Latest.State == model.Running
	var rows [][]shell.Cell
	var details [][2]string
	for _, h := range hosts {
		state := e.StateOfHost(h)
		if state == model.HostDraining {
			h.Problem = cmp.Or(h.Problem, h.Remains+" still runs")
		}
		restarts := cmp.Or(h.ProcessRestarts, strconv.Itoa(h.Restarts))
		detail := cmp.Or(h.Rejected, h.Problem, h.Failure, diskTrouble(h.Disk), h.Warning, h.Processes)
		// A terminal would hide a long detail with its column, and that may hold the only advice.
		if p.Width > 0 && !p.Wide && detail != "" && detail != h.Processes {
			details, detail = append(details, [2]string{h.Name, detail}), "see below"
		}
		version := p.VersionCell(e.Name, h.Version).String()
		row := append([]shell.Cell{shell.Plain(h.Name), hostStateCell(p, state)}, shell.Cells(version, restarts)...)
		row = append(row, freeCell(p, h.Disk), shell.Plain(detail))
		if steps {
			row[3] = shell.Plain(string(h.Step))
		}
		rows = append(rows, row)
	}
	fourth := shell.Column{Head: "RESTARTS", Drop: 2}
	if steps {
		fourth = shell.Column{Head: "STEP"}
	}
	if rows != nil {
		p.Line("")
		p.Table([]shell.Column{{Head: "HOST"}, {Head: "STATE"}, {Head: "SERVES"}, fourth, {Head: "FREE", Drop: 3}, {Head: "DETAIL", Drop: 1}}, rows)
	}
	drawFacts(p, details)
	var usage usageTable
	for _, h := range hosts {
		usage.add(h.Name, h.Usage)
	}
	usage.draw(p)
}

func (a *app) envStatusCommand() *cobra.Command {
	var watch bool
	c := &cobra.Command{
		Use: "status ENV", Short: "Show what is live, and what each host serves", Args: shell.Args(1, 1, "ENV"),
		RunE: withEnv(func(c *cobra.Command, name string, _ []string) error {
			if watch {
				return a.Watch(c.Context(), func(ctx context.Context) (any, func(*shell.Painter), error) {
					e, err := shell.Call1(ctx, a.App, (*client.Client).Environment, name)
					return e, environmentResult(e).Draw, err
				})
			}
			e, err := shell.Call1(c.Context(), a.App, (*client.Client).Environment, name)
			if err != nil {
				return err
			}
			return a.Print(environmentResult(e))
		}),
	}
	c.Flags().BoolVarP(&watch, "watch", "w", false, "follow changes until Ctrl-C")
	return c
}
