// This file implements forgeyard fleet adopt.

package cli

import (
	"cmp"
	"context"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/grow"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recipe"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (f *fleetApp) adoptCommand() *cobra.Command {
	var in recipe.Installation
	c := &cobra.Command{
		Use: "adopt FOLDER [FILE]", Short: "Take over a Patroni that a folder's install.sh has installed",
		Long: "Put the settings and secrets of the folder that installed Patroni into the fleet's folder, so that " +
			"fleet apply, replace and restore look after that Patroni. Make the application's database a database " +
			"elsewhere, with backups, drills and the undo. FILE has the secrets of those backups. " +
			"Nothing is restarted, and the old dumps stay readable.",
		Example: "  forgeyard fleet adopt patroni backup.env",
		Args:    shell.Args(1, 2, "FOLDER [FILE]"),
		RunE: func(c *cobra.Command, given []string) error {
			if in.Application != "" && model.CheckName(in.Application) != nil {
				return shell.Usagef("for example --app shop/production", "--app is not an environment's name")
			}
			in.KeysFile = shell.First(given[1:])
			return f.adopt(c.Context(), filepath.Clean(given[0]), in)
		},
	}
	c.Flags().StringVar(&in.Application, "app", "",
		"the `environment` that uses the database (default: the database's name, with /production)")
	return c
}

func (f *fleetApp) adopt(ctx context.Context, dir string, in recipe.Installation) error {
	old, err := recipe.ReadPatroniFolder(dir)
	if err != nil {
		return err
	}
	fleet, _, err := f.open(nil)
	if err != nil {
		return err
	}
	if err := f.requireSameFleet(ctx, fleet.Folder); err != nil {
		return err
	}
	adoption := grow.Adoption{Name: old.Name, Addresses: old.Addresses, Secrets: old.Secrets}
	if err := f.growing(fleet).Adopt(ctx, adoption); err != nil {
		return err
	}
	in.Dir, in.Application = filepath.Join(dir, "database"), cmp.Or(in.Application, old.Name+"/production")
	if _, err := recipe.Write(in.Dir, old); err != nil {
		return err
	}
	return f.operate(ctx, func(operations recipe.Fleet) (recipe.Report, error) {
		operations.CLI = knownSecret{operations.CLI, old.ApplicationURL()}
		return recipe.Install(ctx, operations, in)
	})
}

// requireSameFleet refuses a command that would change one fleet's machines, and another fleet's environments.
func (f *fleetApp) requireSameFleet(ctx context.Context, folder setup.Fleet) error {
	own, err := folder.Certificates().Cluster()
	if err != nil {
		return err
	}
	status, err := shell.Call(ctx, f.App, (*client.Client).ClusterStatus)
	if err == nil && status.ClusterID != own {
		return shell.Usagef("first run: . "+f.dir+"/env", "%s is not the folder of the fleet at %s",
			f.dir, strings.Join(f.EndpointNames(), ", "))
	}
	return err
}

// knownSecret answers a recipe's question for a secret.
type knownSecret struct {
	recipe.Commands
	value string
}

func (k knownSecret) ReadSecret(context.Context, string) (string, error) { return k.value, nil }
