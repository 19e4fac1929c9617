// This file lists the permissions that forgeyard ship needs, for forgeyard token create --ship.

package servicecmd

import (
	"context"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/ship"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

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
	needed := []string{
		ship.Limited(access.EnvRead, e.Name),
		ship.Limited(access.ReleaseRead, project),
		ship.Limited(access.ReleaseCreate, project),
	}
	noteCannotUndo(a, e)
	if e.Settings.Follow == "" {
		return append(needed, ship.Limited(access.EnvDeploy, e.Name)), nil
	}
	all, err := shell.Call(ctx, a, (*client.Client).Environments)
	var others []string
	for _, other := range all.Environments {
		if other.Name != e.Name && other.Settings.Follow == e.Settings.Follow {
			others = append(others, other.Name)
		}
	}
	a.NoteNames("warning: what the token ships also reaches the other environments that follow the same channel: %s", others)
	return append(needed, ship.Limited(access.ReleasePromote, e.Settings.Follow)), err
}

// noteCannotUndo says that a token which may ship a migration may not take it back, because that replaces data.
func noteCannotUndo(a *shell.App, e model.Environment) {
	var needed []string
	for _, name := range e.BackupsFirst {
		needed = append(needed, ship.Limited(access.EnvExec, name))
	}
	if needed != nil {
		a.Note("note: --ship allows a migration of %s, but not env undo, which also needs --permission %s",
			e.Name, strings.Join(needed, ","))
	}
}
