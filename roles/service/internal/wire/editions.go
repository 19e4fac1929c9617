// This file gives version numbers (editions) to the changes of an environment's rules, so that a host can recognize outdated rules from a restored database.

package wire

import "cmp"

// Edition identifies one change of an access rule or of maintenance. The zero value means that there has been none.
// A restore raises the generation, so every change after it is newer than all changes that the database has lost.
type Edition struct {
	Generation uint64 `json:"generation,omitempty"`
	Number     uint64 `json:"number,omitempty"`
}

// Before reports whether e is older than other.
func (e Edition) Before(other Edition) bool {
	return cmp.Or(cmp.Compare(e.Generation, other.Generation), cmp.Compare(e.Number, other.Number)) < 0
}

// Editions has one edition for each part of Rules.
// They are separate, so that ending a maintenance after a database restore cannot also remove a newer access rule.
type Editions struct {
	Access      Edition `json:"access,omitzero"`
	Maintenance Edition `json:"maintenance,omitzero"`
}

// Including returns the editions, with the lowest edition assigned to each rule that exists but has none. Forgeyard 0.9.0 stored rules without editions.
func (e Editions) Including(access, maintenance bool) Editions {
	if access {
		e.Access = cmp.Or(e.Access, Edition{Number: 1})
	}
	if maintenance {
		e.Maintenance = cmp.Or(e.Maintenance, Edition{Number: 1})
	}
	return e
}

// KeptRules says which of its own rules a host enforces in place of those of its order. A field is nil if the host follows
// the order, and otherwise says whether the rule is on.
type KeptRules struct {
	Access      *bool `json:"access,omitempty"`
	Maintenance *bool `json:"maintenance,omitempty"`
}
