// This file defines what the database records about the identity of a database elsewhere.

package record

import (
	"maps"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// maxUnrecorded limits Identity.Restores. Each recovery adds at most one.
const maxUnrecorded = 20

// Identity holds what the checks of a database elsewhere have found.
type Identity struct {
	// Last has the foreign owner and the stray applications of the last check.
	Last wire.IdentityReport `json:"last,omitzero"`
	// HeldUntil maps an application to the generation that its live rollout must have before a host starts it.
	HeldUntil map[string]uint64 `json:"held_until,omitempty"`
	// Restores lists the restores that have no rollout here, oldest first. Package lineage reads them.
	Restores []FoundRestore `json:"restores,omitempty"`
	// StrayBackup is the last command that has stored a sound snapshot, and has failed only because an application has
	// the URL of another database.
	StrayBackup string `json:"stray_backup,omitempty"`
}

// FoundRestore is a restore that the fleet has learned of from the database's id.
type FoundRestore struct {
	wire.UnrecordedRestore
	At time.Time `json:"at"` // when it was found
}

// After returns the record with the result of a further check.
func (i Identity) After(r wire.IdentityReport, generation uint64, now time.Time) Identity {
	i.Last = wire.IdentityReport{Foreign: r.Foreign, Strays: r.Strays}
	held := map[string]uint64{}
	maps.Copy(held, i.HeldUntil)
	for _, application := range r.Held {
		held[application] = generation
	}
	i.HeldUntil = held
	if r.Unrecorded != nil {
		kept := i.Restores[max(0, len(i.Restores)+1-maxUnrecorded):]
		i.Restores = append(slices.Clip(kept), FoundRestore{*r.Unrecorded, now})
	}
	return i
}
