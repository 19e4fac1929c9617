// This file asks a bucket what becomes of the objects that are deleted in it.

package pglog

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/lifecycle"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
)

// ReadVersioning asks the bucket of a store. The result is unknown if the keys may not ask, or the provider does not
// answer such requests.
func ReadVersioning(ctx context.Context, store Store) restic.Versioning {
	if b, isBucket := store.(versioned); isBucket {
		return b.versioning(ctx)
	}
	return restic.VersioningUnknown
}

type versioned interface {
	versioning(context.Context) restic.Versioning
}

func (b bucket) versioning(ctx context.Context) restic.Versioning {
	versions, err := b.client.GetBucketVersioning(ctx, b.name)
	if err != nil {
		return restic.VersioningUnknown
	}
	if !versions.Enabled() {
		return restic.VersioningOff
	}
	config, err := b.client.GetBucketLifecycle(ctx, b.name)
	expires := func(r lifecycle.Rule) bool {
		prefix := cmp.Or(r.RuleFilter.Prefix, r.RuleFilter.And.Prefix, r.Prefix)
		applies := r.Status == "Enabled" && strings.HasPrefix(b.prefix+"/", prefix)
		return applies && !r.NoncurrentVersionExpiration.IsDaysNull()
	}
	switch {
	case err == nil && slices.ContainsFunc(config.Rules, expires):
		return restic.VersionsExpire
	case err == nil || minio.ToErrorResponse(err).Code == "NoSuchLifecycleConfiguration":
		return restic.VersionsStay
	}
	return restic.VersioningUnknown
}
