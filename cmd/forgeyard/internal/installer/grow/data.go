// This file defines what a growth needs from PostgreSQL and from the bucket. Tests replace it.

package grow

import (
	"context"
	"errors"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/apply"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/storesite"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/artifact"
)

// Data wraps the functions that connect to PostgreSQL or to a bucket.
type Data interface {
	apply.Database
	Place(context.Context, setup.Database, setup.Fleet) (setup.Placement, error)
	PrepareCopy(ctx context.Context, d setup.Database, f setup.Fleet, accept func(setup.Target) error) error
	CopyDatabase(context.Context, setup.Fleet) (from, to model.StoreSite, err error)
	EmptyCopy(context.Context, setup.Fleet) error
	RetireDatabase(context.Context, setup.Fleet) error
	// CheckBucket returns an error unless the bucket is usable, and is empty or the cluster's own.
	CheckBucket(context.Context, installer.BucketAccess, fsm.ClusterID) error
}

// RealData is the real Data.
type RealData struct{ apply.Postgres }

// Place implements Data.
func (RealData) Place(ctx context.Context, d setup.Database, f setup.Fleet) (setup.Placement, error) {
	return d.Place(ctx, f)
}

// PrepareCopy implements Data.
func (RealData) PrepareCopy(ctx context.Context, d setup.Database, f setup.Fleet, ok func(setup.Target) error) error {
	return d.PrepareCopy(ctx, f, ok)
}

// CopyDatabase implements Data.
func (RealData) CopyDatabase(ctx context.Context, f setup.Fleet) (from, to model.StoreSite, err error) {
	return f.CopyDatabase(ctx)
}

// EmptyCopy implements Data.
func (RealData) EmptyCopy(ctx context.Context, f setup.Fleet) error { return f.EmptyCopy(ctx) }

// RetireDatabase implements Data.
func (RealData) RetireDatabase(ctx context.Context, f setup.Fleet) error {
	return f.RetireDatabase(ctx)
}

// CheckBucket implements Data.
func (RealData) CheckBucket(ctx context.Context, access installer.BucketAccess, cluster fsm.ClusterID) error {
	address, options := access.Resolve()
	options.Site = installer.NonClaimingSite{}
	bucket, err := artifact.Open(ctx, address, cluster, options)
	if err == nil {
		err = errors.Join(bucket.Health(ctx), bucket.Close())
	}
	if err != nil && !errors.Is(err, installer.ErrUnclaimed) {
		return err
	}
	return access.Try(ctx)
}

// StoreCopy asks the server's own binary to copy the artifact store, which only the daemon's user can read.
type StoreCopy struct {
	Cluster   fsm.ClusterID     `json:"cluster"`
	From      string            `json:"from"`
	To        string            `json:"to"`
	Variables map[string]string `json:"variables"`
	// If HandsOver is set, no file is copied. The copy gets Owner instead if the original has OldOwner, and
	// otherwise the original's owner.
	HandsOver bool            `json:"hands_over,omitempty"`
	OldOwner  model.StoreSite `json:"old_owner,omitzero"`
	Owner     model.StoreSite `json:"owner,omitzero"`
}

// Run carries the request out, and returns the number of files that were left out because they are damaged.
// It keeps temporary files in the working directory.
func (c StoreCopy) Run(ctx context.Context) (damaged int, err error) {
	open := func(storeURL string) (artifact.Store, error) {
		address, options := installer.AccessTo(storeURL, c.Variables).Resolve()
		if options.Spool = "."; storeURL == c.From { // A missing mount must not pass for an empty store.
			options.Site = installer.NonClaimingSite{}
		}
		return artifact.Open(ctx, address, c.Cluster, options)
	}
	from, err := open(c.From)
	if err != nil {
		return 0, err
	}
	defer from.Close()
	to, err := open(c.To)
	if err != nil {
		return 0, err
	}
	defer to.Close()
	if c.HandsOver {
		return 0, storesite.HandOver(ctx, to, from, c.OldOwner, c.Owner)
	}
	return artifact.Copy(ctx, to, from)
}
