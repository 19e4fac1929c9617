// This file waits until the hosts have confirmed a change that needs no rollout: an access rule, a password or a certificate.

package servicecmd

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

var errUnconfirmed = &access.Fault{Code: "FY-SVC-015", Message: "the change is stored, but a host has not confirmed it"}

// AbsentFlag adds --absent to a command that waits for the hosts' confirmation.
func AbsentFlag(c *cobra.Command, allowed *uint) *cobra.Command {
	c.Flags().UintVar(allowed, "absent", 0, "succeed although this `number` of absent hosts have not confirmed the change")
	return c
}

// awaitConfirmation polls the named environment until its hosts have confirmed a change. The callback `pending` returns the hosts that
// have not confirmed it yet. Up to `allowed` of them are ignored if they are disconnected. `change` describes the change in messages.
func (a *app) awaitConfirmation(
	ctx context.Context, name, change string, allowed uint, pending func(model.Environment) []string,
) (e model.Environment, err error) {
	began := time.Now()
	err = a.poll(ctx, name, func() (done bool, status string, err error) {
		if e, err = shell.Call1(ctx, a.App, (*client.Client).Environment, name); err != nil {
			return false, "", err
		}
		connected, absent := envops.SplitByAvailability(e, pending(e))
		switch waited := time.Since(began); {
		case len(connected) == 0 && uint(len(absent)) <= allowed:
			a.NoteNames("warning: these absent hosts may serve visitors as before until they connect again: %s", absent)
			return true, "", nil
		case len(connected) == 0 && waited > absentPatience:
			return false, "", errUnconfirmed.Because("%s is stored, but these hosts are absent or stopping, and may serve visitors as before: %s",
				change, strings.Join(absent, ", ")).
				Hinted("they get the change when they connect again; if no visitor reaches them, repeat the command with --absent %d", len(absent))
		case waited > envops.RulesLimit:
			return false, "", errUnconfirmed.Because("%s is stored, but it has not been confirmed by %s", change, strings.Join(pending(e), ", ")).
				Hinted("see: forgeyard env status %s", name)
		case len(connected) == 0:
			status = fmt.Sprintf("waiting for %s to connect", strings.Join(absent, ", "))
		}
		return false, status, nil
	})
	return e, err
}

func awaitingRules(e model.Environment) []string { return e.AwaitingRules }

// awaitEnforced waits until the hosts enforce the changed access rules. So a script can rely on the change once the command has succeeded.
func (a *app) awaitEnforced(ctx context.Context, e model.Environment, absent uint) (model.Environment, error) {
	if envops.EnforcesRules(e) {
		return e, nil
	}
	return a.awaitConfirmation(ctx, e.Name, "the change", absent, awaitingRules)
}

// AwaitPassword waits until an environment's hosts enforce the site password that is currently stored.
func AwaitPassword(ctx context.Context, invocation *shell.App, environment string, absent uint) error {
	a := &app{invocation}
	e, err := a.awaitConfirmation(ctx, environment, "the change of the site's password", absent, awaitingRules)
	if refusedAs(err, access.ErrDenied) {
		a.Note("warning: without the permission %s, this command cannot wait for the hosts to confirm the password", limited(access.EnvRead, environment))
		return nil
	}
	a.warnOfKeptRules(e)
	return err
}

func (a *app) warnOfKeptRules(e model.Environment) {
	for _, kept := range e.KeptRules {
		state, fix := kept.Explain(e.Name)
		a.Note("warning: %s; %s", state, fix)
	}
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
