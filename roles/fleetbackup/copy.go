// This file copies the fleet's database to another server, for a planned move.

package fleetbackup

import (
	"context"
	"errors"
	"os"

	"github.com/forgeyard/forgeyard/migrations"
)

// CopyDatabase copies what a backup would contain from a fleet's database into an empty one. Both connection
// strings log in as the database's owner. It keeps the dump in the folder dir meanwhile.
func CopyDatabase(ctx context.Context, from, to, dir string) error {
	source, err := migrations.Connect(ctx, from)
	if err != nil {
		return err
	}
	defer source.Close(context.WithoutCancel(ctx))
	var server int
	var cluster string
	var foreign []string
	const query = "SELECT " + serverSQL + ", cluster_id, (" + foreignObjectsSQL + ") FROM coordination.cluster"
	if err := source.QueryRow(ctx, query).Scan(&server, &cluster, &foreign); err != nil {
		return err
	}
	tools, err := new(toolFinder).find(server, server)
	if err != nil {
		return err
	}
	dump, err := os.CreateTemp(dir, "dump-")
	if err != nil {
		return err
	}
	defer os.Remove(dump.Name())
	err = tools.dump(ctx, from, cluster, withoutServerObjects(foreign), dump)
	if err := errors.Join(err, dump.Close()); err != nil {
		return err
	}
	grants, err := tools.load(ctx, to, dump.Name(), false)
	if err != nil {
		return err
	}
	target, err := migrations.Connect(ctx, to)
	if err != nil {
		return err
	}
	defer target.Close(context.WithoutCancel(ctx))
	// The backups continue, because the copy takes the original's place.
	_, err = target.Exec(ctx, grants+"UPDATE forge.fleet_backup SET site = "+siteSQL+" WHERE site <> ''")
	return err
}
