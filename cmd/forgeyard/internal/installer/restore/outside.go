// This file defines what a restore needs from PostgreSQL and from the backup repository.

package restore

import (
	"context"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/apply"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/roles/fleetbackup"
)

// Database wraps the methods of setup.Database that connect to PostgreSQL.
type Database interface {
	apply.Database
	Redirect(ctx context.Context, d setup.Database, dir string, accept func(setup.Target) error) error
	Load(ctx context.Context, d setup.Database, dir string, s fleetbackup.Snapshot) error
	Rename(ctx context.Context, d setup.Database, from, to string) error
	Rehearse(ctx context.Context, d setup.Database, dir string, s fleetbackup.Snapshot) error
}

// Postgres is the real Database.
type Postgres struct{ apply.Postgres }

// Redirect implements Database.
func (Postgres) Redirect(ctx context.Context, d setup.Database, dir string, accept func(setup.Target) error) error {
	return d.Redirect(ctx, dir, accept)
}

// Load implements Database.
func (Postgres) Load(ctx context.Context, d setup.Database, dir string, s fleetbackup.Snapshot) error {
	return d.Load(ctx, dir, s)
}

// Rename implements Database.
func (Postgres) Rename(ctx context.Context, d setup.Database, from, to string) error {
	return d.Rename(ctx, from, to)
}

// Rehearse implements Database.
func (Postgres) Rehearse(ctx context.Context, d setup.Database, dir string, s fleetbackup.Snapshot) error {
	return d.Rehearse(ctx, dir, s)
}

// Snapshots wraps the methods of package fleetbackup that need restic or pg_restore.
type Snapshots interface {
	Fetch(ctx context.Context, r setup.Recovery, id, dir string) (fleetbackup.Snapshot, error)
	FetchStore(ctx context.Context, s fleetbackup.Snapshot, rehash bool) (dir string, err error)
	Later(ctx context.Context, r setup.Recovery, p setup.Progress, dir string) (*model.FleetSnapshot, error)
	CheckServer(s fleetbackup.Snapshot, version int) error
}

// Repository is the real Snapshots.
type Repository struct{}

// Fetch implements Snapshots.
func (Repository) Fetch(ctx context.Context, r setup.Recovery, id, dir string) (fleetbackup.Snapshot, error) {
	return r.Fetch(ctx, r.Cluster, id, dir)
}

// FetchStore implements Snapshots.
func (Repository) FetchStore(ctx context.Context, s fleetbackup.Snapshot, rehash bool) (string, error) {
	return s.FetchStore(ctx, rehash)
}

// Later implements Snapshots.
func (Repository) Later(ctx context.Context, r setup.Recovery, p setup.Progress, dir string) (*model.FleetSnapshot, error) {
	return r.Later(ctx, r.Cluster, p.Snapshot.ID, p.Position, dir)
}

// CheckServer implements Snapshots.
func (Repository) CheckServer(s fleetbackup.Snapshot, version int) error {
	return s.CheckServer(version)
}
