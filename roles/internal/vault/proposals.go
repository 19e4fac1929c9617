// This file stores proposed versions of secrets, which a rollout tries out. Until a proposal is accepted, only the rollout that refers to the version gets it.

package vault

import (
	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/query"
)

// Proposal describes a new version of a secret that is not yet its current value.
type Proposal struct {
	Name     string `json:"name"`
	Version  int64  `json:"version"`
	Replaces int64  `json:"replaces,omitempty"` // the version that the proposal replaces; 0 if the secret had no value
}

// Proposals lists the new secret versions in w, which QueueProposed stores without making them current.
func (w Write) Proposals() (list []Proposal) {
	for _, v := range w.versions {
		list = append(list, Proposal{Name: v.Name, Version: v.Version, Replaces: w.replaces[v.Name]})
	}
	return list
}

// QueueProposed is like Queue, but marks the new secret versions as only proposed, so the current values stay in effect.
// The same transaction must store a rollout that uses the new versions. Otherwise they would be pruned as unused.
func (w Write) QueueProposed(b *pgx.Batch) {
	b.Queue(`SELECT forge.require_secret_keys($1)`, w.held)
	for _, v := range w.versions {
		b.Queue(`INSERT INTO forge.secrets (kind, scope, name, version, removed, set_by) VALUES ($1, $2, $3, 0, true, $4) ON CONFLICT DO NOTHING`,
			v.Kind, v.Scope, v.Name, w.by)
		b.Queue(`INSERT INTO forge.secret_versions VALUES ($1, $2, $3, $4, $5, $6, true)`, v.Kind, v.Scope, v.Name, v.Version, v.KeyID, v.Ciphertext)
	}
}

const markProposedSQL = `UPDATE forge.secret_versions SET proposed = $5 WHERE (kind, scope, name, version) = ($1, $2, $3, $4)`

// QueueAccept queues a statement that makes the given version the secret's current value, unless a newer version has been set.
func (p Proposal) QueueAccept(b *pgx.Batch, scope Scope, by string) {
	b.Queue(`SELECT forge.lock_secrets()`)
	b.Queue(markProposedSQL, scope.Kind, scope.Name, p.Name, p.Version, false)
	b.Queue(`UPDATE forge.secrets SET version = $4, removed = false, set_by = $5, set_at = coordination.clock()
		WHERE (kind, scope, name) = ($1, $2, $3) AND version < $4`, scope.Kind, scope.Name, p.Name, p.Version, by)
}

// QueueWithdraw undoes QueueAccept, unless somebody has set or removed the secret since.
func (p Proposal) QueueWithdraw(b *pgx.Batch, scope Scope, by string) {
	b.Queue(`SELECT forge.lock_secrets()`)
	b.Queue(markProposedSQL, scope.Kind, scope.Name, p.Name, p.Version, true)
	b.Queue(`UPDATE forge.secrets SET version = coalesce(nullif($5::bigint, 0), version), removed = ($5 = 0), set_by = $6, set_at = coordination.clock()
		WHERE (kind, scope, name, version) = ($1, $2, $3, $4) AND NOT removed`, scope.Kind, scope.Name, p.Name, p.Version, p.Replaces, by)
}

// Overtaken reports whether err means that a Write lost a race, because another writer took the same version number of a secret first.
func Overtaken(err error) bool {
	const uniqueViolation = "23505"
	return query.State(err) == overtaken || query.State(err) == uniqueViolation
}
