// This file connects forgeyard recipe postgres to the fleet's Patroni.

package cli

import (
	"context"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/replicate"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/roles/client"
)

// hasPatroni reports whether the fleet's folder is at hand, and describes a Patroni.
func (a *app) hasPatroni() bool {
	folder, err := a.ChooseFolder("")
	_, exists := setup.Fleet{Dir: folder}.Patroni()
	return err == nil && exists && shell.IsFolder(folder)
}

// createInPatroni implements recipe.Fleet.CreateDatabase.
func (a *app) createInPatroni(ctx context.Context, environment, application string) (url string, err error) {
	if !a.hasPatroni() {
		return "", shell.Usagef("run it beside that folder, on one of the fleet's machines",
			"the first installation of %s needs the fleet's folder, which has Patroni's passwords", environment)
	}
	status, err := shell.Call(ctx, a.App, (*client.Client).ClusterStatus)
	if err != nil {
		return "", err
	}
	api, err := a.Client(ctx)
	if err != nil {
		return "", err
	}
	r := &replication{fleetApp: fleetApp{app: a}}
	var c replicate.Command
	unlock, err := r.usePatroni(ctx, &c, status.ClusterID.String())
	if err != nil {
		return "", err
	}
	defer unlock()
	database := replicate.Empty{
		AdminURL: c.AdminURL, Patroni: c.Patroni, Environment: environment, Application: application,
	}
	if url, err = database.Create(ctx); err == nil {
		r.backUpFleet(ctx, api)
	}
	return url, err
}
