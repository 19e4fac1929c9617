// This file detects a repeated run submission whose source files are the same, but were packed from a different checkout.

package runapi

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/artifact"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// replayedFromOtherCheckout recognizes a repeated submission that comes from a different checkout of the same files.
// Its source archive has another digest, because timestamps or permissions differ. If that is the only difference from
// the earlier submission with this idempotency key, it returns the earlier run's ID. Otherwise it returns ErrKeyReused.
func (a *API) replayedFromOtherCheckout(ctx context.Context, spec model.RunSpec, key string) (string, error) {
	first := spec
	err := a.cfg.Store.Batch(ctx, func(b *pgx.Batch) {
		b.Queue(`SELECT coalesce((SELECT 'sha256:' || encode(source, 'hex') FROM forge.runs WHERE submitted_by = $1 AND idempotency_key = $2), '')`,
			submitter(ctx), key).QueryRow(func(row pgx.Row) error { return row.Scan(&first.Source) })
	})
	if err != nil {
		return "", fmt.Errorf("look for an earlier submission: %w", err)
	}
	id, err := replayed(ctx, a.cfg.Store, request{spec: first, key: key})
	if err != nil {
		return "", err
	}
	if id == "" || first.Source == "" {
		return "", ErrKeyReused
	}
	var trees [2]artifactmodel.Digest
	for i, source := range []string{first.Source, spec.Source} {
		trees[i], err = a.treeDigest(ctx, source)
		if errors.Is(err, artifact.ErrMissing) || errors.Is(err, artifact.ErrArchive) {
			return "", ErrKeyReused
		}
		if err != nil {
			return "", fmt.Errorf("compare the submitted source tree with that of run %s: %w", id, err)
		}
	}
	if trees[0] != trees[1] {
		return "", ErrKeyReused.Because("the idempotency key was already used for run %s, whose source has different files", id)
	}
	return id, nil
}

func (a *API) treeDigest(ctx context.Context, source string) (artifactmodel.Digest, error) {
	d, err := artifactmodel.ParseDigest(source)
	if err != nil {
		return artifactmodel.Digest{}, ErrSpec.Because("source: %v", err)
	}
	body, _, err := a.cfg.Blobs.Get(ctx, d)
	if err != nil {
		return artifactmodel.Digest{}, err
	}
	defer body.Close()
	return artifact.TreeDigest(ctx, body)
}
