// This file gives version numbers (editions) to the changes of an environment's rules, so that a host can recognize outdated rules from a restored database.

package wire

import "cmp"

// Edition is the version number of an access rule or of the maintenance setting. The zero value means that it was never
// changed. A database restore raises the generation, so later changes are newer than any that the database has lost.
type Edition struct {
	Generation uint64 `json:"generation,omitempty"`
	Number     uint64 `json:"number,omitempty"`
}

// Before reports whether e is older than other.
func (e Edition) Before(other Edition) bool {
	return cmp.Or(cmp.Compare(e.Generation, other.Generation), cmp.Compare(e.Number, other.Number)) < 0
}

// Editions holds separate version numbers for the access rule and the maintenance setting in Rules. With
// a shared number, ending maintenance after a database restore could also remove a newer access rule.
type Editions struct {
	Access      Edition `json:"access,omitzero"`
	Maintenance Edition `json:"maintenance,omitzero"`
}

// Including returns e with edition 1 filled in for each existing rule that has no edition (version
// number). The arguments say which rules exist. Forgeyard 0.9.0 stored rules without editions.
func (e Editions) Including(access, maintenance bool) Editions {
	if access {
		e.Access = cmp.Or(e.Access, Edition{Number: 1})
	}
	if maintenance {
		e.Maintenance = cmp.Or(e.Maintenance, Edition{Number: 1})
	}
	return e
}

// KeptRules says where a host keeps its stored access or maintenance rule instead of applying the coordinator's.
// A nil field means that the host follows the coordinator. Otherwise the field says whether the kept rule is on.
type KeptRules struct {
	Access      *bool `json:"access,omitempty"`
	Maintenance *bool `json:"maintenance,omitempty"`
}
