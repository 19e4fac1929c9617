// This file lists the keys in use, encrypts all secrets again, and discards a lost key. Each operation covers all secrets, whoever owns them.

package vault

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/query"
)

// KeyUse describes an encryption key that this daemon has, or that a stored secret needs.
type KeyUse struct {
	ID       string
	Versions int
	Held     bool `db:"-"`
}

// Usage describes the use of each encryption key. This daemon's keys come first, in order, followed by the keys that it lacks.
type Usage []KeyUse

// Missing names the encryption keys that this daemon lacks. It is "" if none is missing.
func (u Usage) Missing() string {
	var ids []string
	for _, k := range u {
		if !k.Held {
			ids = append(ids, k.ID)
		}
	}
	return strings.Join(ids, ", ")
}

// Usage lists the encryption keys. For each, it reports whether this daemon has the key, and how many secret versions use it.
func (v *Vault) Usage(ctx context.Context) (Usage, error) {
	var used, all Usage
	err := v.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Structs(b, (*[]KeyUse)(&used), `SELECT key_id, count(*) FROM forge.secret_versions GROUP BY key_id ORDER BY key_id`)
	})
	keys, _ := v.Keys() // The error is ignored, because a key that cannot be read counts as missing.
	for _, id := range keys.IDs() {
		all = append(all, KeyUse{ID: id, Held: true})
	}
	for _, u := range used {
		if i := slices.IndexFunc(all, func(k KeyUse) bool { return k.ID == u.ID }); i >= 0 {
			all[i].Versions = u.Versions
		} else {
			all = append(all, u)
		}
	}
	return all, err
}

// staleSQL selects one page of the versions to re-encrypt. A page of 64 versions has at most 4 MiB.
const staleSQL = `
SELECT kind, scope, name, version, key_id, ciphertext FROM forge.secret_versions
 WHERE key_id <> $1 AND (kind, scope, name, version) > ($2, $3, $4, $5) ORDER BY kind, scope, name, version LIMIT 64`

// EncryptAgain re-encrypts every stored secret version with the first configured key, and returns how many it changed. It commits in
// batches, so an interrupted call can be repeated. If a row cannot be decrypted, it finishes the others before returning the error.
func (v *Vault) EncryptAgain(ctx context.Context) (moved int, err error) {
	keys, err := v.writingKeys()
	if err != nil {
		return 0, err
	}
	var damaged error
	for after := (version{}); ; {
		var page, fresh []version
		err := v.Store.Batch(ctx, func(b *pgx.Batch) {
			query.Structs(b, &page, staleSQL, keys[0].ID, after.Kind, after.Scope, after.Name, after.Version)
		})
		if err != nil || len(page) == 0 {
			return moved, errors.Join(err, damaged)
		}
		for _, after = range page {
			if value, err := keys.decrypt(after); err != nil {
				damaged = err
			} else {
				fresh = append(fresh, keys[0].encrypt(after, value))
			}
		}
		err = v.Store.Batch(ctx, func(b *pgx.Batch) {
			b.Queue(`SELECT forge.require_secret_keys($1)`, keys.IDs())
			for _, f := range fresh {
				b.Queue(`UPDATE forge.secret_versions SET key_id = $5, ciphertext = $6 WHERE (kind, scope, name, version) = ($1, $2, $3, $4)`,
					f.Kind, f.Scope, f.Name, f.Version, f.KeyID, f.Ciphertext)
			}
		})
		if err != nil {
			return moved, v.Explain(ctx, err)
		}
		moved += len(fresh)
	}
}

const forgetSQL = `
WITH gone AS (DELETE FROM forge.secret_versions WHERE key_id = $1 RETURNING kind, scope, name, version)
UPDATE forge.secrets s SET removed = true FROM gone g WHERE (s.kind, s.scope, s.name, s.version) = (g.kind, g.scope, g.name, g.version) AND NOT s.removed
RETURNING s.kind || ' ' || s.scope || ': ' || s.name`

// Forget deletes every version that is encrypted with a key, and returns the names of the secrets that thereby lose their value.
func (v *Vault) Forget(ctx context.Context, keyID string) (removed []string, err error) {
	err = v.Store.Batch(ctx, func(b *pgx.Batch) {
		b.Queue(`SELECT forge.lock_secrets()`)
		query.Column(b, &removed, forgetSQL, keyID)
	})
	slices.Sort(removed)
	return removed, err
}
