// This file waits until the hosts have confirmed a change that needs no rollout: an access rule, a password or a certificate.

package servicecmd

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/ship"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// AbsentFlag adds --absent to a command that waits for the hosts' confirmation.
func AbsentFlag(c *cobra.Command, allowed *uint) *cobra.Command {
	c.Flags().UintVar(allowed, "absent", 0, "succeed although this `number` of absent hosts have not confirmed the change")
	return c
}

// awaitConfirmation waits for the hosts of the named environment. Its parameters are those of envops.Confirmation.
func (a *app) awaitConfirmation(
	ctx context.Context, name, change string, absent uint, pending func(model.Environment) []string,
) (model.Environment, error) {
	read := func(ctx context.Context) (model.Environment, error) {
		return shell.Call1(ctx, a.App, (*client.Client).Environment, name)
	}
	wait := envops.Confirmation{Environment: name, Change: change, Absent: absent, Pending: pending}
	return wait.Await(ctx, read, a.output())
}

// awaitEnforced waits until the hosts enforce the changed access rules. So a script can rely on the change once the command has succeeded.
func (a *app) awaitEnforced(ctx context.Context, e model.Environment, absent uint) (model.Environment, error) {
	if envops.EnforcesRules(e) {
		return e, nil
	}
	return a.awaitConfirmation(ctx, e.Name, "the change", absent, envops.AwaitingRules)
}

// AwaitPassword waits until an environment's hosts enforce the site password that is currently stored.
func AwaitPassword(ctx context.Context, invocation *shell.App, environment string, absent uint) error {
	a := &app{invocation}
	const change = "the change of the site's password"
	e, err := a.awaitConfirmation(ctx, environment, change, absent, envops.AwaitingRules)
	if refusedAs(err, access.ErrDenied) {
		a.Note("warning: without the permission %s, this command cannot wait for the hosts to confirm the password",
			ship.Limited(access.EnvRead, environment))
		return nil
	}
	a.output().WarnOfKeptRules(e)
	return err
}

// awaitCertificate waits until the hosts serve the stored certificate of each domain, and updates the domains' states.
func (a *app) awaitCertificate(ctx context.Context, domains []model.Domain, absent uint) error {
	for i, d := range domains {
		if d.Environment == "" { // No environment uses the certificate yet.
			continue
		}
		e, err := a.awaitConfirmation(ctx, d.Environment, "the certificate", absent, func(e model.Environment) []string { return e.AwaitingDomains })
		if err != nil {
			return err
		}
		if j := slices.IndexFunc(e.Domains, func(now model.Domain) bool { return now.Name == d.Name }); j >= 0 {
			domains[i] = e.Domains[j]
		}
	}
	return nil
}
