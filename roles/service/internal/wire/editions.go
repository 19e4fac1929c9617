// This file gives version numbers (editions) to the changes of an environment's rules, so that a host can recognize outdated rules from a restored database.

package wire

import "cmp"

// Edition is the version of an environment's access rule or maintenance setting. The zero value means
// that it was never changed. It includes the generation, which rises when the database is restored. A
// change made after a restore therefore counts as newer than any change that the restore lost.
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

// Including returns e with a default edition (version number) of 1 for rules that have none, as Forgeyard 0.9.0 stored them.
// The arguments say whether the access rule and the maintenance rule exist. A rule that does not exist gets no default.
func (e Editions) Including(access, maintenance bool) Editions {
	if access {
		e.Access = cmp.Or(e.Access, Edition{Number: 1})
	}
	if maintenance {
		e.Maintenance = cmp.Or(e.Maintenance, Edition{Number: 1})
	}
	return e
}

// KeptRules reports whether a host is keeping its own stored access rule or maintenance rule instead of applying the coordinator's.
// A nil field means that the host applies the coordinator's rule. Otherwise the value says whether the host's own rule is enabled.
type KeptRules struct {
	Access      *bool `json:"access,omitempty"`
	Maintenance *bool `json:"maintenance,omitempty"`
}
