// This file implements forgeyard env var import.

package servicecmd

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	secret "github.com/forgeyard/forgeyard/roles/secret/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// importChoices holds the names that the user has decided on.
type importChoices struct{ plain, secret, replace []string }

// importTarget is what an environment has before an import.
type importTarget struct {
	settings model.Settings
	passed   []string // the secrets that the service gets
	stored   []string // all its secrets
	// fromSettings holds the values that the service gets from the environment's file.
	fromSettings map[string]string
}

// variableImport says what an import does with each variable of a file. It has no values.
type variableImport struct {
	APIVersion  string            `json:"apiVersion"`
	Kind        string            `json:"kind"`
	Environment string            `json:"environment"`
	Plain       []string          `json:"plain"`
	Secrets     []string          `json:"secrets"`
	LeftOut     map[string]string `json:"left_out,omitempty"` // the reason for each name
	// Local lists the imported variables whose value names localhost.
	Local []string `json:"local,omitempty"`
}

func (a *app) varImportCommand(read VariablesReader) *cobra.Command {
	v := variableChanger{app: a}
	var choices importChoices
	var dryRun bool
	c := v.flags(&cobra.Command{
		Use: "import ENV FILE", Short: "Set the variables of an application's .env file", Args: shell.Args(2, 2, "ENV FILE"),
		Long: "Set the variables of a .env file with one restart, as env var set does. Ordinary values stay plain, and all others become secrets. " +
			"It leaves out the names that the host sets, the backup's keys, the names of stored secrets, " +
			"and those to which the environment's file gives another value. " +
			"Variables that the file lacks stay. - is standard input.",
		Example: "  forgeyard env var import shop/production .env --dry-run\n  forgeyard env var import shop/production .env --secret INVITE_WORD",
		RunE: withEnv(func(c *cobra.Command, name string, files []string) error {
			values, err := read(c.Context(), a.App, files[0])
			if err != nil {
				return err
			}
			if err := choices.check(values); err != nil {
				return err
			}
			target, err := a.readImportTarget(c.Context(), name)
			if err != nil {
				return err
			}
			plan := planImport(values, target, choices)
			v.in.Set, v.in.Secrets = pick(values, plan.Plain), pick(values, plan.Secrets)
			if len(v.in.Names()) == 0 {
				plan.describe(a.Note)
				return model.ErrInvalid.Because("every variable of %s was left out, so nothing was changed", files[0]).
					Hinted("see what the service has: forgeyard env var list %s", name)
			}
			if dryRun {
				return v.tryImport(c.Context(), plan)
			}
			plan.describe(a.Note)
			return v.change(c, name)
		}),
	})
	c.Flags().StringSliceVar(&choices.plain, "plain", nil, "keep the variables with these `names` plain")
	c.Flags().StringSliceVar(&choices.secret, "secret", nil, "make the variables with these `names` secrets")
	c.Flags().StringSliceVar(&choices.replace, "replace", nil,
		"overwrite the stored secrets, or override the values of the environment's file, with these `names`")
	c.Flags().BoolVar(&dryRun, "dry-run", false,
		"only show which names are plain, secret or left out, and whether the import would be refused")
	return c
}

// tryImport prints what an import would do, or returns the error with which the daemon would refuse it.
func (v *variableChanger) tryImport(ctx context.Context, plan variableImport) error {
	in := v.in
	in.DryRun = true
	checked, err := shell.Call3(ctx, v.App, (*client.Client).ChangeVariables, "", plan.Environment, in)
	if refusal, ok := errors.AsType[*client.Error](err); ok && refusal.Problem.Code == model.ErrUnkept.Code {
		err = v.wouldAsk(refusal.Problem.Message)
	}
	if err != nil {
		plan.describe(v.Note)
		return err
	}
	for _, warning := range checked.Warnings {
		v.Note("warning: %s", warning)
	}
	names := slices.Concat(plan.Plain, plan.Secrets)
	return v.Print(shell.Result{Doc: plan, Names: names, Draw: func(p *shell.Painter) {
		plan.describe(p.Prose)
		p.Line("nothing was changed")
	}})
}

// wouldAsk is the dry run of a question about a loss. Where nobody can be asked, it refuses as the question does.
func (v *variableChanger) wouldAsk(loss string) error {
	if !v.IO.InTTY || !v.IO.OutTTY || v.NoInput {
		return &shell.Refusal{Message: loss, Hint: "add --yes when that is intended"}
	}
	v.Note("warning: %s", loss)
	return nil
}

// check refuses a mistyped name, which could otherwise leave a secret plain.
func (c importChoices) check(values map[string]string) error {
	for _, name := range slices.Concat(c.plain, c.secret, c.replace) {
		name, _, hasValue := strings.Cut(name, "=")
		switch _, found := values[name]; {
		case hasValue:
			return shell.Usagef("give only the name", "the value of %s comes from the file", name)
		case !found:
			return shell.Usagef("check its spelling; nothing was changed", "the file has no value for %.128s", name)
		case slices.Contains(c.plain, name) && slices.Contains(c.secret, name):
			return shell.Usagef("name it once", "%s cannot be both plain and a secret", name)
		}
	}
	return nil
}

// readImportTarget reads an environment, which need not exist yet.
func (a *app) readImportTarget(ctx context.Context, name string) (t importTarget, err error) {
	e, err := shell.Call1(ctx, a.App, (*client.Client).Environment, name)
	if err != nil && !refusedAs(err, access.ErrNotFound) {
		return t, err
	}
	t.settings, t.settings.Name = e.Settings, name
	variables, err := shell.Call1(ctx, a.App, (*client.Client).Variables, name)
	if err != nil && !refusedAs(err, access.ErrNotFound) {
		return t, err
	}
	t.fromSettings = map[string]string{}
	for _, v := range variables.Variables {
		if v.Secret {
			t.passed = append(t.passed, v.Name)
		} else if v.Source == model.FromSettings && !v.Removed {
			t.fromSettings[v.Name] = v.Value
		}
	}
	list, err := shell.Call1(ctx, a.App, (*client.Client).Secrets, secret.Scope{Environment: name})
	for _, s := range list.Secrets {
		t.stored = append(t.stored, s.Name)
	}
	return t, err
}

func planImport(values map[string]string, t importTarget, c importChoices) variableImport {
	plan := variableImport{
		APIVersion: shell.APIVersion, Kind: "VariableImport", Environment: t.settings.Name,
		Plain: []string{}, Secrets: []string{}, LeftOut: map[string]string{},
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		switch reason := t.whyLeftOut(name, values, slices.Contains(c.replace, name)); {
		case reason != "":
			plan.LeftOut[name] = reason
		case c.keepsPlain(t, name, values[name]):
			plan.Plain = append(plan.Plain, name)
		default:
			plan.Secrets = append(plan.Secrets, name)
		}
		if _, left := plan.LeftOut[name]; !left && localAddress.MatchString(values[name]) {
			plan.Local = append(plan.Local, name)
		}
	}
	return plan
}

// whyLeftOut says why an import skips the named variable of a file, or returns "". The file often comes from
// development, so it replaces no value that was meant for this environment unless the user asks for that.
func (t importTarget) whyLeftOut(name string, file map[string]string, replace bool) string {
	if reason := WhyReserved(t.settings, name, file); reason != "" || replace {
		return reason
	}
	if slices.Contains(t.stored, name) {
		return "a secret of that name is stored already; to overwrite it, add --replace " + name
	}
	if value, isSet := t.fromSettings[name]; isSet && value != file[name] {
		return "the environment's file gives it another value; to override that, add --replace " + name
	}
	return ""
}

// keepsPlain reports whether a variable is imported as a plain value. A secret stays a secret, whatever its new value.
func (c importChoices) keepsPlain(t importTarget, name, value string) bool {
	if slices.Contains(c.plain, name) {
		return true
	}
	isSecret := slices.Contains(slices.Concat(c.secret, t.passed, t.stored), name)
	return !isSecret && IsPlainVariable(name, value)
}

func (i variableImport) describe(say func(format string, args ...any)) {
	if len(i.Plain) > 0 {
		say("plain: %s", strings.Join(i.Plain, ", "))
	}
	if len(i.Secrets) > 0 {
		say("secret: %s", strings.Join(i.Secrets, ", "))
	}
	for _, name := range slices.Sorted(maps.Keys(i.LeftOut)) {
		say("left out %s: %s", name, i.LeftOut[name])
	}
	if len(i.Local) > 0 {
		say("warning: localhost is in %s; in a container that is the container itself, and not the server", strings.Join(i.Local, ", "))
	}
}

func pick(values map[string]string, names []string) map[string]string {
	picked := map[string]string{}
	for _, name := range names {
		picked[name] = values[name]
	}
	return picked
}
