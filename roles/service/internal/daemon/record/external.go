// This file defines what the database records about the restore of a database elsewhere.

package record

import (
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// IsExternal reports whether the environment is a database elsewhere. It then has no home, and runs no process.
func (e *Environment) IsExternal() bool { return e.Settings.External != nil }

// RefuseOldServer returns an error if a revision would run the server that env replicate has replaced.
func (e *Environment) RefuseOldServer(r model.Revision) error {
	if !e.IsExternal() || r.External != nil {
		return nil
	}
	return model.ErrExternal.Because("%s is now an external database, and its old server is outdated", e.Name).
		Hinted("nothing was changed; to run a version as an external database: forgeyard env deploy %s %s --wait",
			e.Name, r.Version)
}

// RestoresExternal reports whether the rollout restores a database elsewhere. The Rollout may be nil.
func (r *Rollout) RestoresExternal() bool { return r != nil && r.Restore != nil && r.Restore.External }

// RestoresExternalSQL selects the environments that have an unfinished restore of a database elsewhere.
const RestoresExternalSQL = `SELECT environment FROM forge.rollouts WHERE finished_at IS NULL AND restore ? 'external'`

// RestoreSteps holds the results of the steps that the last restore of a database elsewhere has taken. The loop of the
// tasks writes it, and the loop of the rollouts reads it.
type RestoreSteps struct {
	Rollout string             `json:"rollout"`
	Action  wire.RestoreAction `json:"action,omitempty"` // of the last step that was requested
	// Retries counts the runs of that action that have ended without a result. RetryCause and RetryAt are of the last.
	Retries    int       `json:"retries,omitempty"`
	RetryCause string    `json:"retry_cause,omitempty"`
	RetryAt    time.Time `json:"retry_at,omitzero"`

	Snapshot model.Snapshot      `json:"snapshot,omitzero"`
	Loaded   wire.Databases      `json:"loaded,omitzero"`
	Origin   restorepoint.Origin `json:"origin,omitzero"` // see wire.RestoreOutcome
	Switched bool                `json:"switched,omitempty"`
	Aside    string              `json:"aside,omitempty"`
	Dropped  bool                `json:"dropped,omitempty"`
	Survived bool                `json:"survived,omitempty"`
	Disputed bool                `json:"disputed,omitempty"`
	Failure  string              `json:"failure,omitempty"` // why the load or the switch is not tried again
	Warning  string              `json:"warning,omitempty"`
}

// Branch is the point at which the backups of a database elsewhere branch off after its restore. The fleet keeps it,
// because any host may take the next backup.
type Branch struct {
	Generation uint64              `json:"generation"` // the fleet's generation during the restore
	From       restorepoint.Origin `json:"from"`
}

// StepsOf returns the results of a rollout's steps.
func (e *Environment) StepsOf(rollout string) RestoreSteps {
	if steps := e.LastBackup.Restore; steps.Rollout == rollout {
		return steps
	}
	return RestoreSteps{Rollout: rollout}
}

// CountAddressed returns how many of the used environments need an address. A database elsewhere needs none.
func (s Snapshot) CountAddressed(uses map[string]string) (n int) {
	for _, name := range uses {
		if used, _ := s.used(name); !used.External {
			n++
		}
	}
	return n
}
