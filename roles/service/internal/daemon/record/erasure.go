// This file removes what the fleet knows of a deleted copy.

package record

import (
	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/vault"
)

// DeleteSQL deletes the environment $1 unless it runs, or a route leads to it. A rollout request may commit just
// afterwards. That is harmless, because the coordinator then refuses the request.
const DeleteSQL = `
UPDATE forge.environments e SET deleted = true, maintenance = NULL, maintenance_page = NULL, undo = NULL
 WHERE name = $1 AND NOT EXISTS (SELECT FROM forge.rollouts r WHERE r.environment = e.name
                                    AND (r.finished_at IS NULL OR r.id = e.live AND r.action <> 'stop'))
   AND NOT EXISTS (SELECT FROM forge.environments o WHERE ` + RoutesToSQL + `)
RETURNING name`

// QueueForget removes the secrets of a disposable copy if that has been deleted, and the keys of the certificates that
// were issued for its domains.
func QueueForget(b *pgx.Batch, environment string, keepsCertificates bool) {
	const forgetSQL = `
UPDATE forge.secrets s SET removed = true FROM forge.environments e
 WHERE e.name = $1 AND e.deleted AND e.settings ? 'copy_of' AND NOT e.settings ? 'backup' AND NOT s.removed
   AND ((s.kind, s.scope) = ('environment', e.name)
        OR NOT $2 AND (s.kind, s.name) = ('certificate', 'auto') AND e.settings->'domains' ? s.scope
           AND NOT EXISTS (SELECT FROM forge.domains d WHERE d.name = s.scope))`
	b.Queue(`SELECT forge.lock_secrets()`)
	b.Queue(forgetSQL, environment, keepsCertificates)
	vault.QueuePrune(b)
}
