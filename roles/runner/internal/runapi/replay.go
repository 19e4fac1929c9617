// This file recognizes a repeated submission by its caller's idempotency key.

package runapi

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/runner/internal/gateway"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// replaySQL finds an already submitted run by its idempotency key. Keys are separate for each caller, so that callers cannot collide with or
// discover each other's runs. A caller is identified by authentication method and name, so its keys remain valid when it gets a new token.
const replaySQL = `SELECT id, request_digest FROM forge.runs WHERE submitted_by = $1 AND idempotency_key = $2`

// submitter returns the name of the context's caller, as it is stored with a run.
func submitter(ctx context.Context) string {
	return store.Text(access.CallerOf(ctx).String(), model.MaxName)
}

// digest is the SHA-256 that identifies a repeated submission. The specification is normalized, so an
// omitted field equals its default.
func (r request) digest() ([]byte, error) {
	canonical, err := json.Marshal(struct {
		model.RunSpec
		Rerun model.Rerun `json:"rerun,omitzero"`
	}{r.spec, r.rerun})
	if err != nil {
		return nil, fmt.Errorf("encode the run specification: %w", err)
	}
	digest := sha256.Sum256(canonical)
	return digest[:], nil
}

// replayed returns the run that the context's caller has already submitted with this idempotency key,
// or "" if there is none. It can fail with ErrKeyReused or a database error.
func replayed(ctx context.Context, db gateway.Database, r request) (id string, err error) {
	key := r.key
	if checkKey(key) != nil || key == "" {
		return "", nil
	}
	digest, err := r.digest()
	if err != nil {
		return "", err
	}
	var stored []byte
	err = db.Batch(ctx, func(b *pgx.Batch) {
		b.Queue(replaySQL, submitter(ctx), key).QueryRow(func(row pgx.Row) error {
			err := row.Scan(&id, &stored)
			if errors.Is(err, pgx.ErrNoRows) {
				return nil
			}
			return err
		})
	})
	switch {
	case err != nil:
		return "", fmt.Errorf("look for an earlier submission: %w", err)
	case id != "" && string(stored) != string(digest):
		return "", ErrKeyReused
	}
	return id, nil
}

// checkKey validates an idempotency key. The empty key means none and is valid.
func checkKey(key string) error {
	if len(key) > model.MaxIdempotencyKey || key != "" && model.ValidateName("idempotency key", key) != nil {
		return ErrSpec.Because("the idempotency key must be 1 to %d printable bytes", model.MaxIdempotencyKey)
	}
	return nil
}
