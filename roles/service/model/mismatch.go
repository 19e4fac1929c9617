// This file defines the documents that say that data or a backup may not fit an application.

package model

import (
	"fmt"
	"slices"
	"time"
)

// Mismatch says that restored data has other migrations than the version that uses it.
type Mismatch struct {
	Data    string `json:"data"`    // the environment that holds the data
	Version string `json:"version"` // the version that is live, or was live last
	// Behind is true if the data lacks the migration of Version. Otherwise it has a later migration.
	Behind    bool   `json:"behind,omitempty"`
	Migration string `json:"migration,omitempty"` // the version of the newest migration in the data, if that is known
	Fits      string `json:"fits,omitempty"`      // a version that has been live and fits the data, if there is one
	// FailedWatch is true if Fits has failed its watch period, so that it is not advised.
	FailedWatch bool `json:"failed_watch,omitempty"`
	// TakenBack is true if the snapshot lacks the migration although it was taken after it. Somebody had then undone that migration.
	TakenBack bool `json:"taken_back,omitempty"`
	// Undone is true if an undo has taken Version back, perhaps in another environment with the same data.
	Undone bool `json:"undone,omitempty"`
	// NewerSince is when the data was restored, if the fleet was recovered from a backup that precedes Migration.
	NewerSince time.Time `json:"newer_since,omitzero"`
}

// Explain describes the mismatch of an environment. Each way out is a sentence that ends in a command.
func (m Mismatch) Explain(environment string) (problem string, ways []string) {
	if !m.NewerSince.IsZero() {
		problem = fmt.Sprintf("the data of %s has the migration of %s, which is newer than the fleet's backup, "+
			"so it may not fit %s in %s", m.Data, m.Migration, m.Version, environment)
		return problem, []string{
			fmt.Sprintf("ship %s again, or a later version", m.Migration),
			fmt.Sprintf("to run %s on that data: forgeyard env rollback %s --to %[1]s --wait", m.Version, environment),
		}
	}
	if m.Undone {
		problem = fmt.Sprintf("the migration of %s was undone in %s, so that data may not fit %s",
			m.Version, m.Data, environment)
	} else if m.Behind {
		problem = fmt.Sprintf("the data of %s lacks the migration of %s, so it may not fit %s", m.Data, m.Version, environment)
		ways = append(ways, fmt.Sprintf("to run that migration: forgeyard env deploy %s %s --wait", environment, m.Version))
	} else {
		problem = fmt.Sprintf("the data of %s has the migration of %s, so it may not fit %s in %s", m.Data, m.Migration, m.Version, environment)
	}
	if m.Fits != "" && !m.FailedWatch {
		ways = append(ways, fmt.Sprintf("to run the version that fits the data: forgeyard env rollback %s --to %s --wait", environment, m.Fits))
	} else if m.Undone {
		ways = append(ways, "ship a fix of "+m.Version+"; see: forgeyard env history "+environment)
	} else if !m.Behind {
		ship := "ship that version or its fix"
		if m.FailedWatch {
			ship = "ship a fix of " + m.Fits
		}
		ways = append(ways, ship+", or restore an older snapshot; see: forgeyard env backup "+m.Data+" --list")
	}
	if m.TakenBack && !m.Undone {
		problem += "; that migration had been taken back"
		slices.Reverse(ways)
	}
	if m.FailedWatch {
		problem += "; " + m.Fits + " fits that data, but has failed its watch"
	}
	return problem, ways
}

// WrongBackup says that a migration is preceded by the backup of a database that it does not seem to change.
type WrongBackup struct {
	Named string `json:"named"` // the environment in rollout.backup_first
	Used  string `json:"used"`  // the database under uses
}

// Explain describes the mistake in an environment's settings, and how to correct it.
func (w WrongBackup) Explain(environment string) (problem, advice string) {
	problem = fmt.Sprintf("rollout.backup_first of %s names %s, but the database that it uses is %s",
		environment, w.Named, w.Used)
	advice = fmt.Sprintf("write backup_first: [%s] in the environment's file, or add %s to uses", w.Used, w.Named)
	return problem, advice
}
