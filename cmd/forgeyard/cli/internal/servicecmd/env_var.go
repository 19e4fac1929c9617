// This file implements forgeyard env var set, unset and list.

package servicecmd

import (
	"context"
	"crypto/rand"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// SecretReader reads the value of a secret from a prompt or from standard input.
type SecretReader func(ctx context.Context, a *shell.App, name string) (string, error)

func (a *app) envVarCommand(read VariablesReader, readSecret SecretReader) *cobra.Command {
	c := shell.Group(&cobra.Command{
		Use: "var", Aliases: []string{"vars"}, Short: "Set, import, unset and list the variables of a service",
		Long: "These variables are stored separately from the environment's file, and override its values.",
	})
	c.AddCommand(a.varSetCommand(readSecret), a.varImportCommand(read), a.varUnsetCommand(), a.varListCommand())
	return c
}

// variableChanger holds the state that `env var set`, `import` and `unset` share.
type variableChanger struct {
	*app
	in      model.VariableRequest
	absent  uint
	watched bool
}

func (v *variableChanger) flags(c *cobra.Command) *cobra.Command {
	c.Flags().UintVar(&v.absent, "absent", 0, absentUsage)
	c.Flags().BoolVar(&v.watched, "wait-for-watch", false, "also wait for the end of the post-rollout watch period, and exit with 1 if it fails")
	c.Flags().BoolVarP(&v.in.DiscardUnkept, "yes", "y", false, discardUsage)
	c.Flags().BoolVar(&v.in.EndWatch, "end-watch", false,
		"do not wait for the end of the previous rollout's watch period; that rollout is then never rolled back automatically")
	return c
}

func (a *app) varSetCommand(readSecret SecretReader) *cobra.Command {
	v := variableChanger{app: a}
	var secrets []string
	c := v.flags(&cobra.Command{
		Use: "set ENV [NAME=VALUE…]", Short: "Set variables, and restart the live release with them", Args: shell.Args(1, -1, "ENV [NAME=VALUE…]"),
		Long: "Restart the live release with these variables, and wait until every host has switched. If that fails, the previous values stay. " +
			"No other pending change is applied, and the before command does not run. If the environment runs nothing, the variables are only stored.",
		Example: "  forgeyard env var set shop/production LOG_LEVEL=debug WORKERS=4\n  forgeyard env var set shop/production --secret API_KEY",
		RunE: withEnv(func(c *cobra.Command, name string, pairs []string) (err error) {
			if len(pairs)+len(secrets)+len(v.in.StoredSecrets) == 0 {
				return shell.Usagef("add NAME=VALUE, or --secret NAME", "no variable is given")
			}
			if v.in.Set, err = parseAssignments(pairs); err != nil {
				return err
			}
			if err := v.readSecrets(c.Context(), secrets, readSecret); err != nil {
				return err
			}
			return v.change(c, name)
		}),
	})
	c.Flags().StringArrayVar(&secrets, "secret", nil, "store the secret with this `name` from a prompt or standard input, and pass it to the service")
	c.Flags().StringSliceVar(&v.in.StoredSecrets, "stored-secret", nil, "pass the secrets with these `names`, which are stored already, to the service")
	return c
}

// parseAssignments parses NAME=VALUE arguments. Its errors never quote a value, because the user may have passed a secret by mistake.
func parseAssignments(pairs []string) (map[string]string, error) {
	values := map[string]string{}
	for i, pair := range pairs {
		name, value, found := strings.Cut(pair, "=")
		if !found {
			return nil, shell.Usagef("quote a value that has spaces; the value of a --secret comes from a prompt or a pipe",
				"argument %d is not NAME=VALUE", i+2)
		}
		if _, twice := values[name]; twice {
			return nil, shell.Usagef("name each variable once", "%s is named twice", name)
		}
		values[name] = value
	}
	return values, nil
}

func (v *variableChanger) readSecrets(ctx context.Context, names []string, read SecretReader) (err error) {
	if len(names) > 1 && !v.IO.InTTY {
		return shell.Usagef("write them into a .env file, and give that to env var import", "standard input can hold only one secret")
	}
	v.in.Secrets = map[string]string{}
	for _, name := range names {
		if strings.Contains(name, "=") {
			return shell.Usagef("give only NAME; type the value at the prompt, or pipe it in",
				"a secret's value is never an argument: other users and your shell's history would see it")
		}
		if v.in.Secrets[name], err = read(ctx, v.App, name); err != nil {
			return err
		}
	}
	return nil
}

func (a *app) varUnsetCommand() *cobra.Command {
	v := variableChanger{app: a}
	return v.flags(&cobra.Command{
		Use: "unset ENV NAME…", Short: "Remove variables, and restart the live release without them", Args: shell.Args(2, -1, "ENV NAME…"),
		Long: "Remove variables that env var set has set. A value of the environment's file then applies again. A secret stays stored.",
		RunE: withEnv(func(c *cobra.Command, name string, names []string) error {
			v.in.Unset = names
			return v.change(c, name)
		}),
	})
}

// change requests a change of variables and waits for the result. The daemons commit or revert the change by themselves,
// so this command may be killed at any time.
func (v *variableChanger) change(c *cobra.Command, name string) error {
	if c.Flags().Changed("absent") {
		v.in.Absent = new(int(v.absent))
	}
	change, err := v.request(c, name)
	if refusal, refused := errors.AsType[*client.Error](err); refused && refusal.Problem.Code == model.ErrUnkept.Code {
		if err := v.Confirm(c.Context(), false, refusal.Problem.Message, discardQuestion); err != nil {
			return err
		}
		v.in.DiscardUnkept = true
		change, err = v.request(c, name)
	}
	if err != nil {
		return err
	}
	for _, warning := range change.Warnings {
		v.Note("warning: %s", warning)
	}
	if change.Rollout != nil {
		return v.follow(c, *change.Rollout)
	}
	result := "the change is stored; %s runs nothing, so its next deployment applies it"
	if change.Outcome == model.VariablesLive {
		result = "%s runs with these variables already, so nothing was restarted"
		behind := func(e model.Environment) []string {
			return hostsBehind(model.Rollout{State: model.Live, Hosts: e.Hosts})
		}
		if _, err := v.awaitConfirmation(c.Context(), name, "the change", v.absent, behind); err != nil {
			return err
		}
	}
	return v.Print(shell.Result{Doc: change, Names: []string{"environment/" + name}, Draw: func(p *shell.Painter) { p.Line(result, name) }})
}

// request asks the API to change an environment's variables. It retries while another change is in progress. An explicit --timeout limits that wait.
func (v *variableChanger) request(c *cobra.Command, name string) (model.VariableChange, error) {
	var limit time.Duration
	if c.Flags().Changed("timeout") {
		limit = v.Timeout
	}
	key := rand.Text()
	return envops.WhileBusy(c.Context(), v.progress, limit, func() (model.VariableChange, error) {
		return shell.Call3(c.Context(), v.App, (*client.Client).ChangeVariables, key, name, v.in)
	})
}

func (v *variableChanger) follow(c *cobra.Command, r model.Rollout) (err error) {
	if v.watched {
		err = v.withinTimeout(c, r.Environment, func() error { return v.printWatched(c, r) })
	} else {
		err = v.printRollout(c, r, true, model.Live)
	}
	if fault, ok := errors.AsType[*access.Fault](err); ok && fault.Code == errNotLive.Code {
		return fault.Hinted("the variables keep their previous values; %s", fault.Hint)
	}
	return err
}

func (a *app) varListCommand() *cobra.Command {
	return &cobra.Command{
		Use: "list ENV", Short: "List the variables, and where each comes from", Args: shell.Args(1, 1, "ENV"),
		RunE: withEnv(func(c *cobra.Command, name string, _ []string) error {
			list, err := shell.Call1(c.Context(), a.App, (*client.Client).Variables, name)
			if err != nil {
				return err
			}
			if len(list.Variables) == 0 && !a.Structured() {
				a.Note("no variables; set one with: forgeyard env var set %s NAME=VALUE", name)
				return nil
			}
			var names []string
			var rows [][]shell.Cell
			for _, v := range list.Variables {
				names, rows = append(names, v.Name), append(rows, variableRow(v))
			}
			return a.Print(shell.Result{Doc: list, Names: names, Draw: func(p *shell.Painter) {
				p.Table([]shell.Column{{Head: "NAME"}, {Head: "FROM"}, {Head: "STATE"}, {Head: "VALUE"}}, rows)
			}})
		}),
	}
}

func variableRow(v model.Variable) []shell.Cell {
	sources := map[model.VariableSource]string{model.FromCommand: "env var", model.FromSettings: "settings", model.FromService: "service.yaml"}
	source, state, value := sources[v.Source], "live", v.Value
	if v.Overrides != "" {
		source += ", over " + sources[v.Overrides]
	}
	if v.Removed {
		state = "until the next deployment"
	} else if v.Pending {
		state = "pending"
	}
	if quoted := strconv.Quote(value); v.Secret {
		value = "(secret)"
	} else if value == "" || quoted != `"`+strings.TrimSpace(value)+`"` {
		value = quoted
	}
	return shell.Cells(v.Name, source, state, value)
}
