// This file implements forgeyard env service.

package servicecmd

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"os"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/ship"
	"github.com/forgeyard/forgeyard/roles/client"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (a *app) envServiceCommand() *cobra.Command {
	var write bool
	c := &cobra.Command{
		Use: "service ENV", Short: "Print or write the service.yaml of the live release", Args: shell.Args(1, 1, "ENV"),
		Long:    "Print the service.yaml of the live release, including the fields that ship has generated.",
		Example: "  forgeyard env service shop/production --write\n  forgeyard ship shop/production --keep-image    # after editing the file",
		RunE: withEnv(func(c *cobra.Command, name string, _ []string) error {
			e, err := shell.Call1(c.Context(), a.App, (*client.Client).Environment, name)
			if err != nil {
				return err
			}
			plan, err := shell.Call(c.Context(), a.App, func(api *client.Client, ctx context.Context) (plan release.ShipmentPlan, err error) {
				err = api.Get(ctx, "/v1/shipments/"+name, url.Values{"file": {"true"}}, &plan)
				return plan, err
			})
			switch {
			case err != nil:
				return err
			case plan.Live == nil || plan.Live.File == nil:
				return ship.NoLiveRelease(name)
			case write:
				return a.writeService(name, cmp.Or(e.Settings.Service, model.DefaultServiceFile), *plan.Live)
			case a.Structured():
				return a.Print(shell.Result{Doc: plan})
			}
			_, err = a.IO.Out.Write(userinput.Text(plan.Live.File))
			return err
		}),
	}
	c.Flags().BoolVar(&write, "write", false, "create the file in the working directory, unless it exists")
	return c
}

func (a *app) writeService(environment, file string, live release.LiveService) error {
	here, err := os.OpenRoot(".") // Confine the path to the working directory, because the file name comes from the fleet.
	if err != nil {
		return err
	}
	defer here.Close()
	f, err := here.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		return shell.Usagef("to print it instead: forgeyard env service "+environment, "the file was not written: %v", err)
	}
	_, err = f.Write(live.File)
	if err = errors.Join(err, f.Close()); err != nil {
		return errors.Join(err, here.Remove(file))
	}
	a.progress("wrote the %s of version %s; keep it in Git, because ship needs it once it has been shipped", file, live.Version)
	if live.Image != "" {
		a.progress("to deploy your changes: forgeyard ship %s --keep-image", environment)
	}
	return nil
}
