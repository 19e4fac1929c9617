// Package secretcmd is forgeyard secret. No command prints a value, or takes one as an argument.
//
// This file defines the command group, and the subcommands list and remove.
package secretcmd

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/servicecmd"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/secret/model"
)

// app wraps the state of one CLI invocation, so that this package can add methods to it.
type app struct{ *shell.App }

// Command returns "forgeyard secret".
func Command(invocation *shell.App) *cobra.Command {
	a := &app{invocation}
	c := shell.Group(&cobra.Command{
		Use: "secret", Aliases: []string{"secrets"}, Short: "Store the secrets of jobs and services",
		Long: "Store a secret once, for the jobs of a repository or the service of an environment. They name it in secrets:. No command shows a value.",
	})
	c.AddCommand(a.setCommand(), a.importCommand(), a.revertCommand(), a.listCommand(), a.removeCommand(), a.keysCommand())
	return c
}

func scopeFlags(c *cobra.Command, scope *model.Scope) *cobra.Command {
	c.Flags().StringVar(&scope.Repository, "repo", "", "the `repository` whose jobs get it, such as acme/shop")
	c.Flags().StringVar(&scope.Environment, "env", "", "the `environment` whose service gets it, such as shop/production")
	return c
}

func requireScope(scope model.Scope) error {
	if (scope.Repository == "") == (scope.Environment == "") {
		return shell.Usagef("for example --env shop/production, or --repo acme/shop", "give either --env or --repo")
	}
	return nil
}

func faultOf(err error) *access.Fault {
	fault := &access.Fault{Message: err.Error()}
	errors.As(err, &fault)
	return fault
}

func namesOf(secrets []model.Secret) (names []string) {
	for _, s := range secrets {
		names = append(names, "secret/"+s.Name)
	}
	return names
}

func (a *app) warn(warnings []string) {
	for _, w := range warnings {
		a.Note("warning: %s", w)
	}
}

func (a *app) listCommand() *cobra.Command {
	var scope model.Scope
	return scopeFlags(&cobra.Command{
		Use: "list", Short: "List secrets and what uses them, without their values", Args: shell.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			l, err := shell.Call1(c.Context(), a.App, (*client.Client).Secrets, scope)
			if err != nil {
				return err
			}
			if len(l.Secrets) == 0 && !a.Structured() {
				a.Note("no secrets; store one with: forgeyard secret set NAME --env ENV")
				return nil
			}
			return a.Print(shell.Result{Doc: l, Names: namesOf(l.Secrets), Draw: func(p *shell.Painter) {
				var rows [][]shell.Cell
				for _, s := range l.Secrets {
					used := shell.Plain(strings.Join(s.UsedBy, ", "))
					if s.Waits {
						used = p.Warn(used.Text + ", after a restart")
					}
					rows = append(rows, append(shell.Cells(s.Name, strings.Replace(s.Scope.String(), "/", " ", 1),
						fmt.Sprint(s.Version), s.SetBy, shell.Stamp(s.SetAt)), used))
				}
				p.Table([]shell.Column{
					{Head: "NAME"}, {Head: "SCOPE"}, {Head: "VERSION"}, {Head: "BY", Drop: 2}, {Head: "SET", Drop: 3}, {Head: "USED BY", Drop: 1},
				}, rows)
			}})
		},
	}, &scope)
}

func (a *app) removeCommand() *cobra.Command {
	var in model.RemoveRequest
	var absent uint
	c := scopeFlags(&cobra.Command{
		Use: "remove NAME…", Short: "Remove secrets", Args: shell.Args(1, -1, "NAME…"),
		Long: "Remove secrets. A service that runs keeps its values, and a rollback returns to those that its revision had. " +
			"A secret that env var set passes to a service needs env var unset first.",
		Example: "  forgeyard secret remove NPM_TOKEN --repo acme/shop",
		RunE: func(c *cobra.Command, names []string) error {
			if err := requireScope(in.Scope); err != nil {
				return err
			}
			in.Names = names
			change, err := shell.Call1(c.Context(), a.App, (*client.Client).RemoveSecrets, in)
			if err != nil {
				return err
			}
			defer a.warn(change.Warnings)
			if err := a.awaitPassword(c.Context(), change, absent); err != nil {
				// Do not suggest running the command again, because the secret is already removed.
				faultOf(err).Hint = "the hosts catch up when they connect; see: forgeyard env status " + in.Scope.Environment
				return err
			}
			return a.Print(shell.Result{Doc: change, Names: namesOf(change.Secrets), Draw: func(p *shell.Painter) {
				for _, s := range change.Secrets {
					p.Line("removed %s", s.Name)
				}
			}})
		},
	}, &in.Scope)
	return servicecmd.AbsentFlag(c, &absent)
}
