// This file has the checks that come before a command stops a service or replaces its data.

package servicecmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// refuseEmpty returns an error if an argument or one of the given flags is an empty string. Otherwise
// an unset variable in a script would select the default version, backup or host.
func refuseEmpty(c *cobra.Command, flags ...string) error {
	const hint = "give it a value, or leave it out"
	if slices.Contains(c.Flags().Args(), "") {
		return shell.Usagef(hint, "an argument is empty")
	}
	for _, name := range flags {
		if f := c.Flags().Lookup(name); f != nil && f.Changed && f.Value.String() == "" {
			return shell.Usagef(hint, "--%s is empty", name)
		}
	}
	return nil
}

// canAsk reports whether a user is there to answer a question.
func (a *app) canAsk() bool { return a.IO.InTTY && a.IO.OutTTY && !a.NoInput }

// whereItRuns returns a suffix for a warning, which names an environment's hosts and the addresses of its site.
func whereItRuns(e model.Environment) string {
	var hosts []string
	for _, h := range e.Hosts {
		hosts = append(hosts, h.Name)
	}
	if len(hosts) == 0 {
		return ""
	}
	where := "hosts: " + strings.Join(hosts, ", ")
	if sites := strings.Fields(strings.Join(e.Settings.Domains, " ") + " " + e.Settings.Listen); len(sites) > 0 {
		where += "; served at " + strings.Join(sites, ", ")
	}
	return " (" + where + ")"
}

// confirmFor asks the user to confirm an action on an environment. It adds to the warning where the
// environment runs, unless the user lacks permission to see that.
func (a *app) confirmFor(ctx context.Context, environment string, yes bool, warning, question string) error {
	if yes {
		return nil
	}
	e, err := shell.Call1(ctx, a.App, (*client.Client).Environment, environment)
	if err != nil && !refusedAs(err, access.ErrDenied) {
		return err
	}
	return a.Confirm(ctx, false, warning+whereItRuns(e), question)
}

// confirmStop asks whether to stop an environment, and names those that use it.
func (a *app) confirmStop(ctx context.Context, environment string, yes bool) error {
	if !yes && !a.Structured() {
		list, _ := shell.Call(ctx, a.App, (*client.Client).Environments) // confirmFor reports an error.
		if warning := envops.WarnOfStop(list.Environments, environment); warning != "" {
			a.Note("warning: %s", warning)
		}
	}
	return a.confirmFor(ctx, environment, yes, "the service stops on every host", "Stop "+environment+"?")
}

// confirmReplacedLabels asks for confirmation if changing a label's value would leave an environment without any host.
func (a *app) confirmReplacedLabels(ctx context.Context, host string, in model.LabelRequest) error {
	list, err := shell.Call(ctx, a.App, (*client.Client).Environments)
	if err != nil && !refusedAs(err, access.ErrDenied) {
		return err
	}
	var losses []string
	for _, e := range list.Environments {
		serving := slices.DeleteFunc(slices.Clone(e.Hosts), func(h model.HostStatus) bool {
			return h.Name != host && !envops.HasSwitched(h)
		})
		if label := replacedLabel(e.Settings.Hosts, in); label != "" && len(serving) == 1 && serving[0].Name == host && serving[0].Version != "" {
			losses = append(losses, fmt.Sprintf("%s would lose the label %s, and no host would run %s%s", host, label, e.Name, whereItRuns(e)))
		}
	}
	if len(losses) == 0 {
		return nil
	}
	return a.Confirm(ctx, false, "a new value replaces the other values of its key: "+strings.Join(losses, "; "), "Replace the label?")
}

// replacedLabel returns an existing label that the request would remove by giving its key a new value, or "" if there is none.
func replacedLabel(labels []string, in model.LabelRequest) string {
	key := func(label string) string { key, _, _ := strings.Cut(label, "="); return key }
	for _, label := range labels {
		named := slices.Contains(in.Add, label) || slices.Contains(in.Remove, label) || slices.Contains(in.Remove, key(label))
		if !named && slices.ContainsFunc(in.Add, func(added string) bool { return key(added) == key(label) }) {
			return label
		}
	}
	return ""
}
