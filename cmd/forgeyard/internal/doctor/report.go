// This file builds doctor's report, which lists every check with its result.

package doctor

import (
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
)

// Categories lists the categories of checks in the order of a report without failures.
func Categories() []diagnosis.Category {
	return []diagnosis.Category{
		diagnosis.Quorum, diagnosis.Network, diagnosis.Roles, diagnosis.Postgres, diagnosis.Storage, diagnosis.Certificates, diagnosis.Nodes,
	}
}

// check is one row of the table in checks.go.
type check struct {
	id       string
	category diagnosis.Category
	local    bool               // local is set if the check needs only the facts of one machine.
	skip     func(Input) string // skip, if set, returns why the check cannot run, or "" if it can.
	find     func(Input) []health.Finding
	// unfinished, if set, returns why find may have missed something. The check then does not pass.
	unfinished func(Input) string
}

// Examine runs every check.
func Examine(in Input) diagnosis.Report {
	r := diagnosis.Report{Header: in.Status.Header, Nodes: in.Nodes}
	r.Kind = "DoctorReport"
	for _, c := range checks() {
		r.Checks = append(r.Checks, c.run(in))
	}
	causeFirst(r, diagnosis.Quorum, diagnosis.Network, diagnosis.Postgres)
	return r
}

// causeFirst reorders the report so that likely root causes come first. For each of the given
// categories that has a failure, it moves the category's checks to the front.
func causeFirst(r diagnosis.Report, causes ...diagnosis.Category) {
	failing := slices.DeleteFunc(slices.Clone(causes), func(c diagnosis.Category) bool {
		return r.Only([]diagnosis.Category{c}).Count(diagnosis.Result(failure)) == 0
	})
	rank := func(c diagnosis.Check) int { return slices.Index(append(failing, c.Category), c.Category) }
	slices.SortStableFunc(r.Checks, func(a, b diagnosis.Check) int { return rank(a) - rank(b) })
}

// ExamineLocal runs the checks that need no daemon and no network.
func ExamineLocal(n diagnosis.NodeFacts, now time.Time) diagnosis.Report {
	r := diagnosis.Report{Nodes: []diagnosis.NodeFacts{n}}
	r.APIVersion, r.Kind = health.APIVersion, "DoctorReport"
	r.Provenance = health.Provenance{ObservedBy: n.Node, ObservedName: n.Name, As: "none", ObservedAt: now.UTC(), FreshnessMS: -1, Read: health.ReadLocal}
	for _, c := range checks() {
		if c.local {
			r.Checks = append(r.Checks, c.run(Input{Nodes: r.Nodes, Now: now}))
		}
	}
	return r
}

func (c check) run(in Input) diagnosis.Check {
	out := diagnosis.Check{ID: c.id, Category: c.category, Result: diagnosis.OK}
	if c.skip != nil {
		if out.Skipped = c.skip(in); out.Skipped != "" {
			out.Result = diagnosis.Skipped
			return out
		}
	}
	out.Findings = c.find(in)
	health.SortFindings(out.Findings)
	if len(out.Findings) > 0 {
		out.Result = diagnosis.Result(out.Findings[0].Severity)
	}
	if passes := out.Result == diagnosis.OK || out.Result == diagnosis.Result(note); passes && c.unfinished != nil {
		if out.Skipped = c.unfinished(in); out.Skipped != "" {
			out.Result = diagnosis.Skipped
		}
	}
	return out
}
