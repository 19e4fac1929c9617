// This file defines the report of a sweep, which is one run of all consistency checks.

// Package reconcile detects inconsistencies between the committed coordination state, the database and the fleet. It only
// reports them, because other components make the repairs. The placement planner moves roles. A lock's next holder inspects an
// abandoned exclusive operation. Raising a fence terminates old database sessions. Each role scans and repairs its own rows.
package reconcile

import (
	"fmt"
	"time"
)

// Check names one of the consistency checks. The set of names is fixed, so they are safe to use as metric labels.
type Check string

// These are the consistency checks.
const (
	RoleOwner   Check = "role_owner"  // a role's owner is not a current process of the cluster
	Exclusive   Check = "exclusive"   // an exclusive operation was abandoned
	Lock        Check = "lock"        // a database lock is held without the current epoch
	Dispatch    Check = "dispatch"    // an undelivered job dispatch was written under an outdated epoch
	Maintenance Check = "maintenance" // the database records a different maintenance state than Raft
	Epochs      Check = "epochs"      // the database has a higher epoch than Raft has committed
)

// Checks returns all checks, in the order in which they run.
func Checks() []Check { return []Check{RoleOwner, Exclusive, Lock, Dispatch, Maintenance, Epochs} }

// Finding is one inconsistency that a sweep has found. Check and Subject identify it across sweeps.
type Finding struct {
	Check   Check     `json:"check"`
	Subject string    `json:"subject"` // the role, or the scope of an exclusive operation
	Code    string    `json:"code"`    // FY-…, see `forgeyard explain`
	Message string    `json:"message"`
	Since   time.Time `json:"since"` // the time of the first sweep that found it
	// Confirmed is true once two consecutive sweeps have reported this finding. A single sweep may have run while a role was moving.
	Confirmed bool `json:"confirmed"`
}

// These codes identify the kinds of finding.
const (
	CodeRoleOwner   = "FY-REC-001"
	CodeExclusive   = "FY-REC-002"
	CodeLock        = "FY-REC-003"
	CodeDispatch    = "FY-REC-004"
	CodeMaintenance = "FY-REC-005"
)

// Report is the result of one sweep, which is one run of all consistency checks.
type Report struct {
	At       time.Time `json:"at"`
	Term     uint64    `json:"term"` // the Raft term in which the checks ran
	Findings []Finding `json:"findings"`
	// Skipped says why the checks against the database did not run; empty when they did.
	Skipped string `json:"skipped,omitempty"`
}

// String returns a one-line summary for an operator.
func (r Report) String() string {
	s := fmt.Sprintf("term %d: %d findings", r.Term, len(r.Findings))
	if len(r.Findings) == 1 {
		s = fmt.Sprintf("term %d: 1 finding (%s %s)", r.Term, r.Findings[0].Check, r.Findings[0].Subject)
	}
	if r.Skipped != "" {
		s += "; without the database: " + r.Skipped
	}
	return s
}
