// The report: every check with its result.

package doctor

import (
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/health"
)

// Category groups checks; --category chooses among them.
type Category string

// The categories.
const (
	Quorum       Category = "quorum"
	Network      Category = "network"
	Roles        Category = "roles"
	Postgres     Category = "postgres"
	Storage      Category = "storage"
	Certificates Category = "certificates"
	Nodes        Category = "nodes"
)

// Categories lists them in the order of a report without failures.
func Categories() []Category {
	return []Category{Quorum, Network, Roles, Postgres, Storage, Certificates, Nodes}
}

// Result is the outcome of a check: OK, Skipped, or the severity of its worst finding.
type Result string

// The results that are no severity.
const (
	OK      Result = "ok"
	Skipped Result = "skipped"
)

// Check is one check and what it found.
type Check struct {
	ID       string           `json:"id"`
	Category Category         `json:"category"`
	Result   Result           `json:"result"`
	Skipped  string           `json:"skipped,omitempty"` // why
	Findings []health.Finding `json:"findings,omitempty"`
}

// Report is GET /v1/cluster/doctor.
type Report struct {
	health.Header
	Checks []Check     `json:"checks"`
	Nodes  []NodeFacts `json:"nodes"`
}

// check is one row of the table in checks.go.
type check struct {
	id       string
	category Category
	local    bool               // it needs only the facts of one machine
	skip     func(Input) string // why it cannot run; nil or "": it can
	find     func(Input) []health.Finding
}

// Examine runs every check.
func Examine(in Input) Report {
	r := Report{Header: in.Status.Header, Nodes: in.Nodes}
	r.Kind = "DoctorReport"
	for _, c := range checks() {
		r.Checks = append(r.Checks, c.run(in))
	}
	r.causeFirst(Quorum, Network, Postgres)
	return r
}

// causeFirst moves those of the categories that have a failure to the front: what fails elsewhere follows from them.
func (r Report) causeFirst(causes ...Category) {
	failing := slices.DeleteFunc(slices.Clone(causes), func(c Category) bool { return r.Only([]Category{c}).Count(Result(failure)) == 0 })
	rank := func(c Check) int { return slices.Index(append(failing, c.Category), c.Category) }
	slices.SortStableFunc(r.Checks, func(a, b Check) int { return rank(a) - rank(b) })
}

// Categories lists the categories in the order of the report's checks.
func (r Report) Categories() (list []Category) {
	for _, c := range r.Checks {
		if !slices.Contains(list, c.Category) {
			list = append(list, c.Category)
		}
	}
	return list
}

// ExamineLocal runs the checks that need no daemon and no network.
func ExamineLocal(n NodeFacts, now time.Time) Report {
	r := Report{Nodes: []NodeFacts{n}}
	r.APIVersion, r.Kind = health.APIVersion, "DoctorReport"
	r.Provenance = health.Provenance{ObservedBy: n.Node, ObservedName: n.Name, As: "none", ObservedAt: now.UTC(), FreshnessMS: -1, Read: health.ReadLocal}
	for _, c := range checks() {
		if c.local {
			r.Checks = append(r.Checks, c.run(Input{Nodes: r.Nodes, Now: now}))
		}
	}
	return r
}

func (c check) run(in Input) Check {
	out := Check{ID: c.id, Category: c.category, Result: OK}
	if c.skip != nil {
		if out.Skipped = c.skip(in); out.Skipped != "" {
			out.Result = Skipped
			return out
		}
	}
	out.Findings = c.find(in)
	health.SortFindings(out.Findings)
	if len(out.Findings) > 0 {
		out.Result = Result(out.Findings[0].Severity)
	}
	return out
}

// Only keeps the checks of some categories; none keeps all.
func (r Report) Only(categories []Category) Report {
	if len(categories) > 0 {
		r.Checks = slices.DeleteFunc(slices.Clone(r.Checks), func(c Check) bool { return !slices.Contains(categories, c.Category) })
	}
	return r
}

// Findings lists all findings, the most urgent first.
func (r Report) Findings() []health.Finding {
	var all []health.Finding
	for _, c := range r.Checks {
		all = append(all, c.Findings...)
	}
	health.SortFindings(all)
	return all
}

// Count is the number of checks with a result.
func (r Report) Count(result Result) (n int) {
	for _, c := range r.Checks {
		if c.Result == result {
			n++
		}
	}
	return n
}
