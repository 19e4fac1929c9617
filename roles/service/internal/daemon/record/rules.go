// This file derives what hosts must know about an environment's access rule and its maintenance.

package record

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// PasswordVersionSQL is the version of the secret that the access rule of a row e of forge.environments names, or 0 if it is not stored.
const PasswordVersionSQL = `CASE WHEN e.settings ? 'access' THEN coalesce((SELECT s.version FROM forge.secrets s
  WHERE s.kind = 'environment' AND s.scope = e.name AND s.name = e.settings->'access'->>'password_secret' AND NOT s.removed), 0) ELSE 0 END`

// DigestOfRules returns a digest that changes with everything that a host must enforce, or "" if there is nothing.
func DigestOfRules(access *model.Access, passwordVersion int64, maintenance *model.Maintenance) string {
	if access == nil && maintenance == nil {
		return ""
	}
	sum := sha256.New()
	out := json.NewEncoder(sum)
	_, _, _ = out.Encode(access), out.Encode(passwordVersion), out.Encode(maintenance) // they were decoded from JSON
	return fmt.Sprintf("%x", sum.Sum(nil)[:16])
}

// RulesDigest returns the digest of the environment's rules.
func (e *Environment) RulesDigest() string {
	return DigestOfRules(e.Settings.Access, e.PasswordVersion, e.Maintenance)
}

// NeedsWith adds to a revision's needs what a keeper must be able to do for the environment's rules.
func (e *Environment) NeedsWith(needs []wire.Capability) []wire.Capability {
	if e.Settings.Access == nil && e.Maintenance == nil {
		return needs
	}
	return append(slices.Clip(needs), wire.CanRules)
}

// AwaitsRules reports whether a host of the environment has not confirmed the present rules, or their removal.
func (e *Environment) AwaitsRules(host string) bool {
	order, ordered := e.Orders[host]
	return ordered && !order.Wanted.Leave && e.Reports[host].Rules != e.RulesDigest()
}
