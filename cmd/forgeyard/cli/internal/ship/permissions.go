// This file checks the caller's permissions before an upload, and explains a denial.

package ship

import (
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/client"
	release "github.com/forgeyard/forgeyard/roles/release/model"
)

// Limited writes a permission that is limited to one project, channel or environment, as a token is given it.
func Limited(p access.Permission, name string) string { return string(p) + ":" + name }

// checkPermissions returns an error that lists every permission that the caller lacks.
func checkPermissions(p plan, stored release.ShipmentPlan) error {
	var missing []string
	need := func(permission access.Permission, name string) {
		if !slices.Contains(stored.Permissions, string(permission)) {
			missing = append(missing, Limited(permission, name))
		}
	}
	if p.isPreview {
		return nil
	}
	project := p.settings.Project()
	need(access.ReleaseCreate, project)
	switch channel := followedChannel(p.settings); {
	case p.NoDeploy:
	case channel != "":
		need(access.ReleasePromote, project+"/"+channel)
	default:
		need(access.EnvDeploy, p.Environment)
	}
	if missing == nil {
		return nil
	}
	return &client.Error{Status: http.StatusForbidden, Problem: access.Problem{
		Code: access.ErrDenied.Code, Kind: "Request",
		Message: "nothing was uploaded, because the caller lacks " + strings.Join(missing, " and "),
	}}
}

// denial returns the daemon's refusal if err is one for a missing permission, and nil otherwise.
func denial(err error) *access.Problem {
	if refusal, ok := errors.AsType[*client.Error](err); ok && refusal.Problem.Code == access.ErrDenied.Code {
		return &refusal.Problem
	}
	return nil
}

// explainDenial adds the command that creates a suitable token to a denial, unless that has a more specific hint.
func explainDenial(err error, environment string) error {
	if denied := denial(err); denied != nil && (denied.Hint == "" || denied.Hint == access.ErrDenied.Hint) {
		denied.Hint = "an admin creates a token with all that ship needs: forgeyard token create NAME --ship " +
			environment
	}
	return err
}
