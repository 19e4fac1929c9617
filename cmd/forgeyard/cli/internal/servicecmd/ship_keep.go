// This file changes a service's file without a new image: forgeyard env service, and forgeyard ship --keep-image.

package servicecmd

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"os"
	"slices"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/releasefiles"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func errNoLiveService(environment string) error {
	return model.ErrState.Because("%s has no live release, or the daemon is too old to describe it", environment).
		Hinted("see: forgeyard env status %s", environment)
}

func (s *shipper) liveImage(ctx context.Context, live *release.LiveService) (*releasefiles.KeptImage, error) {
	if live == nil {
		return nil, errNoLiveService(s.environment)
	}
	if live.Image == "" {
		return nil, shell.Usagef("name its files with --file instead", "--keep-image: version %s of %s has no image", live.Version, s.environment)
	}
	s.keptVersion = live.Version
	kept := &releasefiles.KeptImage{Image: live.Image, Pulled: live.Pulled}
	return kept, s.persist(ctx, func() (err error) {
		if kept.Release, err = shell.Call2(ctx, s.App, (*client.Client).Release, s.project, live.Version); err != nil || !live.Pulled {
			return err
		}
		r, err := shell.Call1(ctx, s.App, (*client.Client).Rollout, live.Rollout)
		if r.Receipt != nil { // Take the image's digest from the receipt, because the registry tag may point to another image by now.
			kept.Image = cmp.Or(r.Receipt.Image, live.Image)
		}
		return err
	})
}

// checkStillLive guards --keep-image, which reuses the image of the version `kept`. It fails if another version is replacing that one, because
// shipping would then bring the old image back. It also checks the hosts' reports, because a restored database may have lost the newer version.
// It runs before anything is changed. Daemons after 0.10.0 check again when they store the request.
func (s *shipper) checkStillLive(ctx context.Context, kept string) error {
	var e model.Environment
	if err := s.persist(ctx, func() (err error) { e, err = s.readEnvironment(ctx); return err }); err != nil {
		return err
	}
	if i := slices.IndexFunc(e.Hosts, func(h model.HostStatus) bool { return h.Holds && h.Version != kept && h.Version != s.version }); i >= 0 {
		return model.ErrState.Because("%s runs %s, which the database lacks a record of, so --keep-image would go back to the image of %s; nothing was changed",
			e.Hosts[i].Name, cmp.Or(e.Hosts[i].Version, "nothing"), kept).Hinted("name the image that is to run with --image instead of --keep-image")
	}
	next := e.Live
	if e.Latest != nil && !e.Latest.State.Final() {
		next = e.Latest
	}
	if next == nil {
		return nil
	}
	return model.Shipment{Environment: s.environment, KeepsImageOf: kept}.CheckKeptImage(next.Version, s.version)
}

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
				return errNoLiveService(name)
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
