// This file defines the check of a database elsewhere's identity, which precedes each backup, drill and restore.

package wire

import (
	"fmt"
	"slices"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// IdentityCheck tells a host what the fleet expects of a database elsewhere.
type IdentityCheck struct {
	Applications []Application `json:"applications,omitempty"`
	// Unjudged is true if nothing has accepted the database since a recovery.
	Unjudged bool `json:"unjudged,omitempty"`
	// LastRestore is the id of the newest restore of the database that the fleet has a record of.
	LastRestore string `json:"last_restore,omitempty"`
	// Undoing names the application whose undo is restoring the database.
	Undoing string `json:"undoing,omitempty"`
	// TakeOver is explained in model.RestoreRequest.
	TakeOver bool `json:"take_over,omitempty"`
	// OldFleetIsOff is true if the fleet that this one was recovered from is known to have stopped, as after a move.
	OldFleetIsOff bool `json:"old_fleet_is_off,omitempty"`
	// RenewsMark is true if a backup is to renew the fleet's mark in the bucket. That needs feature version 14.
	RenewsMark bool `json:"renews_mark,omitempty"`
}

// Application is an environment that has the database under uses or rollout.backup_first.
type Application struct {
	Name string `json:"name"`
	// URLs holds its variables and secrets that are connection strings of PostgreSQL, by name.
	URLs map[string]string `json:"urls,omitempty"`
	// Addresses is that of its revision.
	Addresses map[string]string `json:"addresses,omitempty"`
	// The following are set only if the database is unjudged. Runs is true if a host of this fleet runs the
	// application. Renewed is true if URLs holds newer values than its live instance has.
	Runs    bool `json:"runs,omitempty"`
	Renewed bool `json:"renewed,omitempty"`
	// Pending is true for a second entry of a running application, with the URLs that its next start will get.
	Pending bool `json:"pending,omitempty"`
}

// Waiting returns the applications that have not started since a recovery, because the database is unjudged.
func (c IdentityCheck) Waiting() (names []string) {
	for _, a := range c.Applications {
		if c.Unjudged && !a.Runs {
			names = append(names, a.Name)
		}
	}
	return names
}

// IdentityReport is what a host has found in an IdentityCheck.
type IdentityReport struct {
	// Foreign describes the owner that the database names, if that is not this environment in this fleet.
	Foreign string  `json:"foreign,omitempty"`
	Strays  []Stray `json:"strays,omitempty"`
	// Unrecorded is a restore that the database has had, and that the fleet has no record of.
	Unrecorded *UnrecordedRestore `json:"unrecorded,omitempty"`
	// Held lists the applications that must not start as a recovery has found them, because their version may not fit
	// the data, or because they have the URL of another database.
	Held []string `json:"held,omitempty"`
}

// Stray is an application none of whose URLs is known to reach the database, or one of which reaches a copy of it.
type Stray struct {
	Application string `json:"application"`
	Why         string `json:"why"`
	// Unreachable is true if its URL has given no answer, so that it may yet be the right one.
	Unreachable bool `json:"unreachable,omitempty"`
}

// UnrecordedRestore is a restore that only the database's comment knows of.
type UnrecordedRestore struct {
	Rollout string `json:"rollout"`
	// Contents has the time and the migrations of the data at that restore, or at the last backup after it.
	Contents model.Snapshot `json:"contents"`
}

// Explain describes the problem of an application that uses an environment only by name.
func (s Stray) Explain(database string) string {
	return fmt.Sprintf("%s names %s as its database, but %s; correct its URL, or its uses and rollout.backup_first",
		s.Application, database, s.Why)
}

// Departed returns the first application that is known to have the URL of another database.
func (r IdentityReport) Departed() (_ Stray, found bool) {
	if i := slices.IndexFunc(r.Strays, func(s Stray) bool { return !s.Unreachable }); i >= 0 {
		return r.Strays[i], true
	}
	return Stray{}, false
}

// ForeignProblem describes Foreign, and says how to take the database over. It returns "" if there is no problem.
func (r IdentityReport) ForeignProblem(database string) string {
	if r.Foreign == "" {
		return ""
	}
	return fmt.Sprintf("the database of %s belongs to %s; if that must not use it any more, run: "+
		"forgeyard env restore %[1]s --take-over", database, r.Foreign)
}

// Refusal says why a snapshot of the database could not undo an application's migration. It returns "" if it could.
func (r IdentityReport) Refusal(database, application string) string {
	if i := slices.IndexFunc(r.Strays, func(s Stray) bool { return s.Application == application }); i >= 0 {
		return r.Strays[i].Explain(database)
	}
	return r.ForeignProblem(database)
}
