// This file implements forgeyard repo: the repositories that the fleet builds.

package deliverycmd

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

func (a *app) repoCommand() *cobra.Command {
	c := shell.Group(&cobra.Command{
		Use: "repo", Short: "Add Git repositories to build, and set their rights",
		Long: "A repository belongs to a forge of the daemons' configuration. Each push to it becomes a build of its .forgeyard.yaml.",
	})
	c.AddCommand(a.repoAddCommand(), a.repoListCommand(), a.repoShowCommand(), a.repoSetCommand(), a.repoRemoveCommand())
	return c
}

// repositoryName validates a repository's name. It also accepts the form that -o name prints.
func repositoryName(given string) (string, error) {
	name := strings.TrimSuffix(strings.TrimPrefix(given, "repository/"), ".git")
	return name, model.CheckRepositoryName(name)
}

func (a *app) repository(ctx context.Context, given string) (r model.Repository, err error) {
	name, err := repositoryName(given)
	if err == nil {
		r, err = shell.Call1(ctx, a.App, (*client.Client).Repository, name)
	}
	return r, err
}

func (a *app) repoAddCommand() *cobra.Command {
	var rights rightsFlags
	c := &cobra.Command{
		Use: "add FORGE NAME", Short: "Build a repository from now on, and install its webhook", Args: shell.Args(2, 2, "FORGE NAME"),
		Long:    "Build a repository from now on, beginning with its default branch. Repeating the command installs the webhook again.\n\n" + rightsHelp,
		Example: "  forgeyard repo add work acme/shop\n  forgeyard repo add work acme/shop --release main=shop/staging",
		RunE: func(c *cobra.Command, given []string) error {
			name, err := repositoryName(given[1])
			if err != nil {
				return err
			}
			request, err := rights.request(c)
			if err != nil {
				return err
			}
			r, err := shell.Call1(c.Context(), a.App, (*client.Client).AddRepository, model.AddRequest{Forge: given[0], Name: name, Rights: request})
			if err != nil {
				return err
			}
			return a.Print(repositoryResult(a.awaitFirstPoll(c.Context(), r), "next: git push, then: forgeyard build list "+name))
		},
	}
	rights.add(c)
	return c
}

// awaitFirstPoll waits up to --timeout until the fleet has read the new repository's refs. A branch that is pushed before
// then would count as already existing, and would not be built.
func (a *app) awaitFirstPoll(ctx context.Context, r model.Repository) model.Repository {
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	pause := backoff.Pause{First: 20 * time.Millisecond, Limit: 250 * time.Millisecond}
	for r.PolledAt == nil && r.Error == "" && pause.Sleep(ctx) == nil {
		if now, err := a.repository(ctx, r.Name); err == nil {
			r = now
		}
	}
	return r
}

func (a *app) repoListCommand() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List repositories, and the forges that they may come from", Args: shell.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			l, err := shell.Call(c.Context(), a.App, (*client.Client).Repositories)
			if err != nil {
				return err
			}
			var names []string
			for _, r := range l.Repositories {
				names = append(names, "repository/"+r.Name)
			}
			return a.Print(shell.Result{Doc: l, Names: names, Draw: func(p *shell.Painter) { drawRepositories(p, l) }})
		},
	}
}

func drawRepositories(p *shell.Painter, l model.RepositoryList) {
	var rows [][]shell.Cell
	for _, r := range l.Repositories {
		rows = append(rows, append(shell.Cells(r.Name, r.Forge, r.DefaultBranch, shell.Amount(r.LastBuild),
			sinceOr(r.PolledAt, "never"), sinceOr(r.HookedAt, "never")), repositoryStateCell(p, r), shell.Plain(r.URL)))
	}
	if len(rows) == 0 {
		p.Line("no repositories; add one with: forgeyard repo add FORGE NAME")
	} else {
		p.Table([]shell.Column{{Head: "REPOSITORY"}, {Head: "FORGE", Drop: 2}, {Head: "DEFAULT", Drop: 4}, {Head: "BUILDS", Drop: 1}, {Head: "POLLED", Drop: 3},
			{Head: "LAST WEBHOOK", Drop: 5}, {Head: "STATE"}, {Head: "URL", Wide: true}}, rows)
	}
	p.Line("")
	p.Line("configured forges: %s", cmp.Or(strings.Join(l.Forges, ", "), "none; see source.forges in: forgeyard config example"))
}

func repositoryStateCell(p *shell.Painter, r model.Repository) shell.Cell {
	switch {
	case r.Error != "":
		return p.Bad("failing")
	case r.PolledAt == nil:
		return p.Warn("not read yet")
	}
	return p.Good("ok")
}

func sinceOr(t *time.Time, otherwise string) string {
	if t == nil {
		return otherwise
	}
	return Since(*t)
}

func (a *app) repoShowCommand() *cobra.Command {
	return &cobra.Command{
		Use: "show NAME", Short: "Show a repository with its rights and schedules", Args: shell.Args(1, 1, "NAME"),
		RunE: func(c *cobra.Command, given []string) error {
			r, err := a.repository(c.Context(), given[0])
			if err != nil {
				return err
			}
			return a.Print(repositoryResult(r, ""))
		},
	}
}

func repositoryResult(r model.Repository, footer string) shell.Result {
	return shell.Result{Doc: r, Names: []string{"repository/" + r.Name}, Draw: func(p *shell.Painter) {
		p.Line("%s  %s  on %s", repositoryStateCell(p, r), r.Name, r.Forge)
		webhook := "installed; the last one came " + sinceOr(r.HookedAt, "never")
		if r.NoWebhook != "" {
			webhook = "none, so pushes are seen by polling: " + r.NoWebhook
		} else if r.HookedAt == nil {
			webhook = "installed; none has come yet"
		}
		facts := [][2]string{{"error", r.Error}, {"url", r.URL}, {"default", r.DefaultBranch}, {"polled", sinceOr(r.PolledAt, "")}, {"webhook", webhook}}
		if r.DefaultBranch == "" && r.PolledAt != nil {
			facts = append(facts, [2]string{"warning", "no default branch, so no schedules and no secrets for it: " +
				"HEAD names no branch that was pushed. Push it, or in the bare repository run: git symbolic-ref HEAD refs/heads/main"})
		}
		facts = append(facts, rightsFacts(r.Rights)...)
		for _, s := range r.Schedules {
			facts = append(facts, [2]string{"schedule", fmt.Sprintf("%s: %s %s, next %s", s.Name, s.Cron, cmp.Or(s.Zone, "UTC"), shell.StampOr(s.NextAt, ""))})
		}
		p.Labelled(facts)
		if footer != "" {
			p.Line("%s", footer)
		}
	}}
}

func (a *app) repoSetCommand() *cobra.Command {
	var rights rightsFlags
	var add bool
	c := &cobra.Command{
		Use: "set NAME", Short: "Change what a repository's builds may do", Args: shell.Args(1, 1, "NAME"),
		Long: "Change what a repository's builds may do. A flag replaces its whole list, \"\" empties it, " +
			"and one that is left out keeps its value. With --add, the flags extend their lists.\n\n" + rightsHelp,
		Example: "  forgeyard repo set acme/shop --release 'v*=shop/stable' --secrets main\n" +
			"  forgeyard repo set acme/shop --add --secrets 'v*'\n  forgeyard repo set acme/shop --fork-pool forks",
		RunE: func(c *cobra.Command, given []string) error {
			name, err := repositoryName(given[0])
			if err != nil {
				return err
			}
			request, err := rights.request(c)
			if err != nil {
				return err
			}
			if request == (model.RightsRequest{}) {
				return shell.Usagef("see the flags: forgeyard repo set --help", "nothing to set")
			}
			request.Add = add
			r, err := shell.Call2(c.Context(), a.App, (*client.Client).SetRepositoryRights, name, request)
			if err != nil {
				return err
			}
			return a.Print(repositoryResult(r, ""))
		},
	}
	rights.add(c)
	c.Flags().BoolVar(&add, "add", false, "keep the entries that the lists have, and add the given ones")
	return c
}

func (a *app) repoRemoveCommand() *cobra.Command {
	var yes bool
	c := &cobra.Command{
		Use: "remove NAME", Short: "Stop building a repository, and remove its webhook", Args: shell.Args(1, 1, "NAME"),
		RunE: func(c *cobra.Command, given []string) error {
			r, err := a.repository(c.Context(), given[0])
			if err == nil {
				err = a.Confirm(c.Context(), yes,
					"removing "+r.Name+" cancels its open builds and forgets its rights; its runs and releases stay", "Remove it?")
			}
			if err == nil {
				r, err = shell.Call1(c.Context(), a.App, (*client.Client).RemoveRepository, r.Name)
			}
			if err != nil {
				return err
			}
			return a.Print(shell.Result{Doc: r, Names: []string{"repository/" + r.Name}, Draw: func(p *shell.Painter) {
				p.Line("removed %s", r.Name)
				p.Labelled([][2]string{{"note", r.Error}})
			}})
		},
	}
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	return c
}
