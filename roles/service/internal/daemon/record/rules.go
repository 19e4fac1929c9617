// This file derives what hosts must know about an environment's access rule and its maintenance.

package record

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// PasswordVersionSQL is an SQL expression for the version of the secret that holds an environment's
// access password, or 0 if none is stored. It expects forge.environments under the alias e.
const PasswordVersionSQL = `CASE WHEN e.settings ? 'access' THEN coalesce((SELECT s.version FROM forge.secrets s
  WHERE s.kind = 'environment' AND s.scope = e.name AND s.name = e.settings->'access'->>'password_secret' AND NOT s.removed), 0) ELSE 0 END`

// DigestOfRules returns a digest of all access and maintenance rules that a host must enforce, or "" if there are none.
func DigestOfRules(access *model.Access, passwordVersion int64, maintenance *model.Maintenance) string {
	if access == nil && maintenance == nil {
		return ""
	}
	sum := sha256.New()
	out := json.NewEncoder(sum)
	_, _, _ = out.Encode(access), out.Encode(passwordVersion), out.Encode(maintenance) // encoding cannot fail, because the values were decoded from JSON
	return fmt.Sprintf("%x", sum.Sum(nil)[:16])
}

// RulesDigest returns the digest of the environment's rules.
func (e *Environment) RulesDigest() string {
	return DigestOfRules(e.Settings.Access, e.PasswordVersion, e.Maintenance)
}

// RuleEditions returns the editions (version numbers) of the environment's access rule and maintenance.
func (e *Environment) RuleEditions() wire.Editions {
	return e.StoredEditions.Including(e.Settings.Access != nil, e.Maintenance != nil)
}

// AwaitsRules reports whether host h has not yet confirmed the latest change to the environment's access and
// maintenance rules, including their removal. It returns false if h cannot be serving the environment. A host's
// report from an earlier generation is no confirmation, because it came from a restored database backup.
func (e *Environment) AwaitsRules(h model.Host, generation uint64) bool {
	order, ordered := e.Orders[h.Name]
	r, editions := e.Reports[h.Name], e.RuleEditions()
	switch {
	case h.LastSeen == nil:
		return false
	case !ordered || order.Wanted.Leave:
		// A host that is being removed from the environment receives no new access rules, but it may still be serving with the old ones.
		return (ordered || e.Selects(h.Name)) && r.Serving != "" && r.Rules != e.RulesDigest()
	case r.Editions != nil && (r.Editions.Access.Before(editions.Access) || r.Editions.Maintenance.Before(editions.Maintenance)):
		return true
	}
	return r.Rules != e.RulesDigest() || r.Serving != "" && r.Stamp.Generation < generation
}

// KeptRules lists the access and maintenance rules for which the host enforces a newer version than
// the database has. This happens after the database is restored from a backup.
func (e *Environment) KeptRules(host string) (kept []model.KeptRule) {
	r, editions := e.Reports[host], e.RuleEditions()
	if r.Editions == nil || r.Left || !e.Selects(host) {
		return nil
	}
	if on := r.KeptRules.Access; on != nil && editions.Access.Before(r.Editions.Access) {
		kept = append(kept, model.KeptRule{Host: host, Rule: model.AccessRule, On: *on})
	}
	if on := r.KeptRules.Maintenance; on != nil && editions.Maintenance.Before(r.Editions.Maintenance) {
		kept = append(kept, model.KeptRule{Host: host, Rule: model.MaintenanceRule, On: *on})
	}
	return kept
}
