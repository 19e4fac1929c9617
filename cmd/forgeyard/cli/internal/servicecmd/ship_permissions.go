// This file lists the permissions that forgeyard ship needs, and checks them before an upload.

package servicecmd

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func limited(p access.Permission, name string) string { return string(p) + ":" + name }

// ShipPermissions returns the permissions that `forgeyard ship` needs for an environment with its current settings. If the environment
// follows a channel, the result omits env.deploy. That permission would let a token bypass the channel's gate and approvals.
func ShipPermissions(ctx context.Context, a *shell.App, environment string) ([]string, error) {
	if model.CheckName(environment) != nil {
		return nil, shell.Usagef("for example shop/production; see: forgeyard env list", "--ship: %.140q is not PROJECT/NAME in lower case", environment)
	}
	e, err := shell.Call1(ctx, a, (*client.Client).Environment, environment)
	if err != nil {
		return nil, err
	}
	project := e.Settings.Project()
	needed := []string{limited(access.EnvRead, e.Name), limited(access.ReleaseRead, project), limited(access.ReleaseCreate, project)}
	if e.Settings.Follow == "" {
		return append(needed, limited(access.EnvDeploy, e.Name)), nil
	}
	all, err := shell.Call(ctx, a, (*client.Client).Environments)
	var others []string
	for _, other := range all.Environments {
		if other.Name != e.Name && other.Settings.Follow == e.Settings.Follow {
			others = append(others, other.Name)
		}
	}
	a.NoteNames("warning: what the token ships also reaches the other environments that follow the same channel: %s", others)
	return append(needed, limited(access.ReleasePromote, e.Settings.Follow)), err
}

// checkPermissions returns an error that lists every permission that the caller lacks.
func (s *shipper) checkPermissions(plan release.ShipmentPlan) error {
	if plan.Permissions == nil { // A daemon before 0.7.0 does not report the caller's permissions.
		return nil
	}
	var missing []string
	need := func(p access.Permission, name string) {
		if !slices.Contains(plan.Permissions, string(p)) {
			missing = append(missing, limited(p, name))
		}
	}
	need(access.ReleaseCreate, s.project)
	switch {
	case s.noDeploy:
	case s.channel != "":
		need(access.ReleasePromote, s.project+"/"+s.channel)
	default:
		need(access.EnvDeploy, s.environment)
	}
	if missing == nil {
		return nil
	}
	return &client.Error{Status: http.StatusForbidden, Problem: access.Problem{
		Code: access.ErrDenied.Code, Kind: "Request", Message: "nothing was uploaded, because the caller lacks " + strings.Join(missing, " and "),
	}}
}

func refusedAs(err error, fault *access.Fault) bool {
	var refused *client.Error
	return errors.As(err, &refused) && refused.Problem.Code == fault.Code
}

// explainDenial adds a hint to a permission error, with the command that creates a token for
// `forgeyard ship`. It keeps the daemon's own hint if that is more specific.
func (s *shipper) explainDenial(err error) error {
	var refused *client.Error
	if errors.As(err, &refused) && refusedAs(err, access.ErrDenied) && (refused.Problem.Hint == "" || refused.Problem.Hint == access.ErrDenied.Hint) {
		refused.Problem.Hint = "an admin creates a token with all that ship needs: forgeyard token create NAME --ship " + s.environment
	}
	return err
}
