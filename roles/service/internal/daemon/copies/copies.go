// Package copies has previews as objects of the daemon.
//
// A request stores the preview's environments and secrets (template.go), and the steps that bring it to a version. The
// coordinator takes those steps, each in one fenced transaction with its progress (advance.go), so each happens once.
//
// This file defines the rows of forge.copies, whose JSON is a stored format.
package copies

import (
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Copy is a row.
type Copy struct {
	Name     string
	Wanted   Wanted
	Progress Progress
	// LastRequest is the last minute in which its application has answered a visitor, if that is recent.
	LastRequest *time.Time
}

// Wanted is the last request.
type Wanted struct {
	Serial int64     `json:"serial"`
	By     string    `json:"by"`
	At     time.Time `json:"at"`
	// Members names its environments. The application comes last.
	Members []string `json:"members,omitempty"`
	Host    string   `json:"host,omitempty"`
	Steps   []Step   `json:"steps,omitempty"`
	Creates bool     `json:"creates,omitempty"` // a failure then erases it
	Deletes bool     `json:"deletes,omitempty"`
	Returns bool     `json:"returns,omitempty"` // see model.PreviewDeletion

	Address  string         `json:"address,omitempty"`
	Commit   string         `json:"commit,omitempty"`
	Pipeline int64          `json:"pipeline,omitempty"`
	Expire   model.Duration `json:"expire,omitempty"`
	// Certified is when it was created with a name that needs a certificate of its own, or zero.
	Certified time.Time `json:"certified,omitzero"`
}

// Step is one thing that is done to a member.
type Step struct {
	Kind        StepKind `json:"kind"`
	Environment string   `json:"environment"`
	Version     string   `json:"version,omitempty"`
}

// StepKind says what a step does.
type StepKind string

// These are the kinds.
const (
	Place   StepKind = "place" // makes Wanted.Host its home
	Deploy  StepKind = "deploy"
	Restore StepKind = "restore" // from the backup of its original
	Seed    StepKind = "seed"
	Erase   StepKind = "erase"
)

// Progress says how far the coordinator has come with one request.
type Progress struct {
	Serial    int64     `json:"serial,omitempty"`
	Done      int       `json:"done,omitempty"`
	Pending   string    `json:"pending,omitempty"` // the rollout or the command of the present step
	Erases    bool      `json:"erases,omitempty"`  // the steps are those of an erasure, after a failure or the expiry
	Failure   string    `json:"failure,omitempty"`
	Warning   string    `json:"warning,omitempty"` // of its restores
	VisitedAt time.Time `json:"visited_at,omitzero"`
}

// Queue reads all copies that exist, or that were requested in the last month, or else the one with a name.
func Queue(b *pgx.Batch, into *[]Copy, name string) {
	const copiesSQL = `
SELECT name, wanted, progress,
       (SELECT max(minute) FROM forge.request_counts WHERE environment = c.name AND requests > 0)
  FROM forge.copies c
 WHERE name = $1 OR $1 = '' AND ((wanted->>'at')::timestamptz > coordination.clock() - interval '30 days'
    OR EXISTS (SELECT FROM forge.environments e WHERE wanted->'members' ? e.name AND NOT deleted)) ORDER BY name`
	query.Structs(b, into, copiesSQL, name)
}

// Present returns the progress of the last request.
func (c Copy) Present() Progress {
	if c.Progress.Serial == c.Wanted.Serial {
		return c.Progress
	}
	return Progress{Serial: c.Wanted.Serial, Erases: c.Wanted.Deletes}
}

// Step returns the next step, and false if none is left.
func (c Copy) Step() (_ Step, ok bool) {
	p, steps := c.Present(), c.Wanted.Steps
	if p.Erases {
		steps = nil
		for _, name := range slices.Backward(c.Wanted.Members) {
			steps = append(steps, Step{Kind: Erase, Environment: name})
		}
	} else if p.Failure != "" {
		return Step{}, false
	}
	if p.Done >= len(steps) {
		return Step{}, false
	}
	return steps[p.Done], true
}

// State returns what it is doing.
func (c Copy) State() model.PreviewState {
	switch _, isBusy := c.Step(); {
	case c.Present().Erases && isBusy:
		return model.PreviewErasing
	case c.Present().Erases || c.Wanted.Serial == 0:
		return model.PreviewAbsent
	case isBusy:
		return model.PreviewStarting
	}
	return model.PreviewReady
}

// ExpiresAt returns when it is erased unless somebody ships to it or visits it.
func (c Copy) ExpiresAt() time.Time {
	used := slices.MaxFunc([]time.Time{c.Wanted.At, c.Progress.VisitedAt}, time.Time.Compare)
	return used.Add(time.Duration(c.Wanted.Expire))
}

// Document returns it as the API shows it.
func (c Copy) Document() model.Preview {
	doc := model.Preview{Name: c.Name, State: c.State(), Serial: c.Wanted.Serial, Failure: c.Present().Failure}
	if doc.State == model.PreviewStarting || doc.State == model.PreviewReady {
		doc.Address, doc.Commit, doc.ExpiresAt = c.Wanted.Address, c.Wanted.Commit, c.ExpiresAt()
		doc.Warnings = strings.FieldsFunc(c.Present().Warning, func(r rune) bool { return r == '\n' })
	}
	if step, ok := c.Step(); ok {
		verbs := map[StepKind]string{
			Place: "placing", Deploy: "starting", Restore: "filling", Seed: "seeding", Erase: "erasing",
		}
		if doc.Doing = verbs[step.Kind] + " " + step.Environment; step.Kind == Deploy && step.Environment == c.Name {
			doc.Rollout = c.Present().Pending
		}
	}
	return doc
}
