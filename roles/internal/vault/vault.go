// Package vault keeps secrets encrypted in PostgreSQL, under keys that only the daemons have. Authorization is left to its callers.
//
// This file stores, reads and removes secrets.
package vault

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/roles/internal/query"
)

// These are the errors of the vault.
var (
	// ErrNoKey (FY-SECRET-002) means that the daemon has no key, or lacks one that is in use.
	ErrNoKey = &access.Fault{
		Status: http.StatusConflict, Code: "FY-SECRET-002", Message: "this daemon lacks a key for secrets",
		Hint: "put the key back into a file of the setting secrets.keys; see: forgeyard secret keys",
	}
	// ErrDamaged (FY-SECRET-003) means that a stored secret cannot be decrypted, because its database row was altered or copied from elsewhere.
	ErrDamaged = &access.Fault{
		Status: http.StatusConflict, Code: "FY-SECRET-003", Message: "a stored secret does not decrypt", Hint: "set it again: forgeyard secret set",
	}
)

// keyLacking is the SQLSTATE that forge.require_secret_keys raises if the daemon lacks a key that is in use.
const keyLacking = "FY701"

// Kind says what type of object owns a secret. Users can list and set only the secrets of the kinds Repository and Environment. A subsystem
// may declare another Kind for its internal secrets, which are then included in the checks and the rotation of the encryption keys.
type Kind string

// These are the kinds of scope in which users can set secrets.
const (
	Repository  Kind = "repository"
	Environment Kind = "environment"
)

// Scope identifies the owner of a secret.
type Scope struct {
	Kind Kind
	Name string
}

// Vault stores and reads encrypted values. It is safe for concurrent use. It reads its keys at each use, so a new key
// needs no restart.
type Vault struct {
	Store query.Batcher
	Refs  []config.SecretRef // the setting secrets.keys
}

// Keys returns the keys that can be read, and why the others cannot.
func (v *Vault) Keys() (Keys, error) { return readKeys(v.Refs) }

// writingKeys returns the keys for storing a secret, or an error if there are none. Secrets must be
// encrypted with the first key. Any unreadable key is therefore an error, because it might be the first.
func (v *Vault) writingKeys() (Keys, error) {
	keys, err := v.Keys()
	switch {
	case err != nil:
		return nil, ErrNoKey.Because("this daemon's keys for secrets cannot be read: %v", err)
	case len(keys) == 0:
		return nil, ErrNoKey.Because("this daemon has no key for secrets").
			Hinted("run forgeyard fleet apply; or run `openssl rand -base64 32` once, and put its output in the secrets.keys file of every daemon")
	}
	return keys, nil
}

// CanStore returns nil if this daemon can encrypt values, and otherwise an error that says why not.
func (v *Vault) CanStore() error {
	_, err := v.writingKeys()
	return err
}

// newestSQL selects the newest version of each secret named in $3. A removed secret has a version number, but no ciphertext.
const newestSQL = `
SELECT s.kind, s.scope, s.name, s.version, coalesce(v.key_id, ''), v.ciphertext
  FROM forge.secrets s LEFT JOIN forge.secret_versions v ON (v.kind, v.scope, v.name, v.version) = (s.kind, s.scope, s.name, s.version) AND NOT s.removed
 WHERE (s.kind, s.scope) = ($1, $2) AND s.name = ANY ($3)`

// highestSQL selects the highest stored version of each named secret, including versions that are only proposed.
const highestSQL = `
SELECT coalesce(jsonb_object_agg(name, version), '{}')
  FROM (SELECT name, max(version) AS version FROM forge.secret_versions WHERE (kind, scope) = ($1, $2) AND name = ANY ($3) GROUP BY name) v`

// putSQL updates a secret's row only if the stored version is older than the new one. Otherwise it
// writes a NULL version, to make the transaction fail.
const putSQL = `
WITH s AS (
  INSERT INTO forge.secrets AS s (kind, scope, name, version, set_by) VALUES ($1, $2, $3, $4, $7)
  ON CONFLICT (kind, scope, name) DO UPDATE SET version = $4, removed = false, set_by = $7, set_at = coordination.clock() WHERE s.version < $4
  RETURNING version)
INSERT INTO forge.secret_versions VALUES ($1, $2, $3, (SELECT version FROM s), $5, $6)`

// overtaken is the SQLSTATE with which putSQL fails if a concurrent writer has changed the secret first.
const overtaken = "23502"

// pruneSQL deletes old versions of the secrets in the scope ($1, $2), or in all scopes if $1 is empty. It keeps every version that a
// stored rollout uses. When a user changes a secret, it also keeps the previous version for a week, so that a mistake can be undone.
const pruneSQL = `
DELETE FROM forge.secret_versions v USING forge.secrets s
 WHERE ($1 = '' OR (s.kind, s.scope) = ($1, $2)) AND (v.kind, v.scope, v.name) = (s.kind, s.scope, s.name) AND (s.removed OR v.version <> s.version)
   AND (s.removed OR s.kind NOT IN ('repository', 'environment') OR v.proposed OR s.set_at < coordination.clock() - interval '7 days'
        OR EXISTS (SELECT FROM forge.secret_versions n
                    WHERE (n.kind, n.scope, n.name) = (v.kind, v.scope, v.name) AND n.version > v.version AND n.version < s.version AND NOT n.proposed))
   AND NOT EXISTS (SELECT FROM forge.rollouts r WHERE v.kind = 'environment' AND r.environment = v.scope AND forge.runs_with(r, v.name, v.version))`

// QueuePrune deletes the removed and replaced versions of secrets in all scopes, unless a stored rollout uses them.
func QueuePrune(b *pgx.Batch) {
	b.Queue(`SELECT forge.lock_secrets()`)
	b.Queue(pruneSQL, "", "")
}

// Write is a change of secrets that has been encrypted, but not stored yet.
type Write struct {
	Changed []string // the sorted names of the secrets that get a new version; unchanged secrets are omitted

	scope    Scope
	by       string
	held     []string
	versions []version
	replaces map[string]int64 // the present version of each secret that has a value
}

// Prepare encrypts the values as the secrets' next versions, without storing them. The caller stores them in its
// own transaction, which may be fenced. That transaction fails if one of the secrets was set in the meantime.
func (v *Vault) Prepare(ctx context.Context, scope Scope, values map[string]string, by string) (Write, error) {
	keys, err := v.writingKeys()
	if err != nil {
		return Write{}, err
	}
	w, names := Write{scope: scope, by: by, held: keys.IDs(), replaces: map[string]int64{}}, slices.Sorted(maps.Keys(values))
	var have []version
	var highest map[string]int64
	// Read the secrets' highest version numbers first, and their current values second. A concurrent write
	// between the two reads is then visible in the values.
	err = v.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Row(b, &highest, highestSQL, scope.Kind, scope.Name, names)
		query.Structs(b, &have, newestSQL, scope.Kind, scope.Name, names)
	})
	if err != nil {
		return Write{}, err
	}
	for _, name := range names {
		next := version{Kind: scope.Kind, Scope: scope.Name, Name: name, Version: highest[name] + 1}
		if i := slices.IndexFunc(have, func(h version) bool { return h.Name == name }); i >= 0 {
			if old, err := keys.decrypt(have[i]); err == nil && old == values[name] {
				continue
			}
			next.Version = max(next.Version, have[i].Version+1)
			if have[i].Ciphertext != nil {
				w.replaces[name] = have[i].Version
			}
		}
		w.Changed, w.versions = append(w.Changed, name), append(w.versions, keys[0].encrypt(next, values[name]))
	}
	return w, nil
}

// Queue adds the change to a transaction.
func (w Write) Queue(b *pgx.Batch) {
	b.Queue(`SELECT forge.require_secret_keys($1)`, w.held)
	for _, v := range w.versions {
		b.Queue(putSQL, v.Kind, v.Scope, v.Name, v.Version, v.KeyID, v.Ciphertext, w.by)
	}
	b.Queue(pruneSQL, w.scope.Kind, w.scope.Name)
}

// Put stores all the values or none, and returns the names that got a new version.
func (v *Vault) Put(ctx context.Context, scope Scope, values map[string]string, by string) (changed []string, err error) {
	return v.PutIf(ctx, scope, values, by, func(string, int64) error { return nil })
}

// PutIf is like Put, but first calls allow for each secret that would change, with the version that it would replace
// or 0. If allow returns an error, nothing is stored.
func (v *Vault) PutIf(
	ctx context.Context, scope Scope, values map[string]string, by string, allow func(name string, version int64) error,
) (changed []string, err error) {
	for {
		w, err := v.Prepare(ctx, scope, values, by)
		for _, name := range w.Changed {
			if refusal := allow(name, w.replaces[name]); refusal != nil {
				return nil, refusal
			}
		}
		if err == nil {
			err = v.Store.Batch(ctx, w.Queue)
		}
		if !Overtaken(err) { // retry only after losing a race; each retry means that another writer has succeeded
			return w.Changed, v.Explain(ctx, err)
		}
	}
}

// Remove removes the named secrets, and returns the names of those that existed. It needs no key.
func (v *Vault) Remove(ctx context.Context, scope Scope, names []string) (removed []string, err error) {
	err = v.Store.Batch(ctx, func(b *pgx.Batch) {
		b.Queue(`SELECT forge.lock_secrets()`)
		query.Column(b, &removed, `UPDATE forge.secrets SET removed = true WHERE (kind, scope) = ($1, $2) AND name = ANY ($3) AND NOT removed RETURNING name`,
			scope.Kind, scope.Name, names)
		b.Queue(pruneSQL, scope.Kind, scope.Name)
	})
	slices.Sort(removed)
	return removed, err
}

// Newest returns the current values of the named secrets. It omits those that do not exist.
func (v *Vault) Newest(ctx context.Context, scope Scope, names []string) (map[string]string, error) {
	return v.values(ctx, newestSQL+` AND v.ciphertext IS NOT NULL`, scope.Kind, scope.Name, names)
}

const earlierSQL = `
SELECT v.kind, v.scope, v.name, v.version, v.key_id, v.ciphertext FROM forge.secrets s JOIN forge.secret_versions v USING (kind, scope, name)
 WHERE (s.kind, s.scope, s.name) = ($1, $2, $3) AND NOT s.removed AND NOT v.proposed
   AND (v.version = s.version OR s.kind <> 'environment' OR NOT forge.secret_refused(s.scope, s.name, v.version)) ORDER BY v.version DESC`

// Previous returns a secret's previous value and its version number, which is 0 if there is none. It
// skips values that equal the current one, or that caused a restart to fail.
func (v *Vault) Previous(ctx context.Context, scope Scope, name string) (value string, number int64, err error) {
	var rows []version
	if err := v.Store.Batch(ctx, func(b *pgx.Batch) { query.Structs(b, &rows, earlierSQL, scope.Kind, scope.Name, name) }); err != nil || len(rows) == 0 {
		return "", 0, err
	}
	keys, err := v.writingKeys()
	if err != nil {
		return "", 0, err
	}
	present, _ := keys.decrypt(rows[0]) // ignore the error, because a damaged current value must still be replaceable
	for _, row := range rows[1:] {
		if value, err := keys.decrypt(row); err != nil || value != present {
			return value, row.Version, err
		}
	}
	return "", 0, nil
}

const instanceSQL = `
SELECT v.kind, v.scope, v.name, v.version, v.key_id, v.ciphertext
  FROM forge.secret_versions v WHERE (v.kind, v.scope) = ('environment', $1)
   AND EXISTS (SELECT FROM forge.rollouts r WHERE (r.environment, r.instance) = ($1, $2) AND forge.runs_with(r, v.name, v.version))`

// OfInstance returns the secrets of a service's instance, in the versions that its rollout recorded.
func (v *Vault) OfInstance(ctx context.Context, environment, instance string) (map[string]string, error) {
	return v.values(ctx, instanceSQL, environment, instance)
}

func (v *Vault) values(ctx context.Context, sql string, args ...any) (map[string]string, error) {
	var rows []version
	if err := v.Store.Batch(ctx, func(b *pgx.Batch) { query.Structs(b, &rows, sql, args...) }); err != nil {
		return nil, err
	}
	keys, unread := v.Keys()
	values := map[string]string{}
	for _, row := range rows {
		value, err := keys.decrypt(row)
		if errors.Is(err, ErrNoKey) && unread != nil {
			err = ErrNoKey.Because("this daemon lacks the key %s of the secret %s: %v", row.KeyID, row.Name, unread)
		}
		if err != nil {
			return nil, err
		}
		values[row.Name] = value
	}
	return values, nil
}

// Explain returns an error that names the missing keys, if err shows that a transaction has failed for lack of them. It returns any other error unchanged.
func (v *Vault) Explain(ctx context.Context, err error) error {
	if query.State(err) != keyLacking {
		return err
	}
	usage, err := v.Usage(ctx)
	if err != nil {
		return err
	}
	return ErrNoKey.Because("stored secrets are encrypted under a key that this daemon lacks: %s; nothing was changed", usage.Missing())
}
