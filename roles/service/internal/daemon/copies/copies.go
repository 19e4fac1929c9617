// Package copies has previews and staging copies as objects of the daemon.
//
// A request stores the steps that bring a copy to a version (refill.go), and for a preview also its environments and
// secrets (template.go). The coordinator takes those steps, each in one fenced transaction with its progress
// (advance.go), so each happens once.
//
// This file defines the rows of forge.copies, whose JSON is a stored format.
package copies

import (
	"cmp"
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
	// Originals has the copy_of of each member of a staging copy. It is empty for a preview.
	Originals map[string]string `json:"originals,omitempty"`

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
	Host        string   `json:"host,omitempty"` // defaults to Wanted.Host; without either, the labels decide
}

// StepKind says what a step does.
type StepKind string

// These are the kinds.
const (
	Place   StepKind = "place" // makes the host its home
	Deploy  StepKind = "deploy"
	Restore StepKind = "restore" // from the backup of its original
	Seed    StepKind = "seed"
	Halt    StepKind = "stop"
	Erase   StepKind = "erase"
	// SetPassword gives a PostgreSQL the password in its secret. RevokePasswords also removes those of other roles.
	SetPassword     StepKind = "set-password"
	RevokePasswords StepKind = "revoke-passwords"
	EmptyRedis      StepKind = "empty"
)

// Progress says how far the coordinator has come with one request.
type Progress struct {
	Serial    int64     `json:"serial,omitempty"`
	Done      int       `json:"done,omitempty"`
	Pending   string    `json:"pending,omitempty"` // the rollout or the command of the present step, or the failed one
	BeganAt   time.Time `json:"began_at,omitzero"` // of the present step, or of Pending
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
	step := steps[p.Done]
	step.Host = cmp.Or(step.Host, c.Wanted.Host)
	return step, true
}

// IsStaging reports whether its environments are written by hand, and not made from a template. It never expires.
func (c Copy) IsStaging() bool { return len(c.Wanted.Originals) > 0 }

// State returns what it is doing.
func (c Copy) State() model.CopyState {
	switch _, isBusy := c.Step(); {
	case c.Present().Erases && isBusy:
		return model.CopyErasing
	case c.Present().Erases || c.Wanted.Serial == 0:
		return model.CopyAbsent
	case isBusy:
		return model.CopyStarting
	}
	return model.CopyReady
}

// ExpiresAt returns when it is erased unless somebody ships to it or visits it.
func (c Copy) ExpiresAt() time.Time {
	used := slices.MaxFunc([]time.Time{c.Wanted.At, c.Progress.VisitedAt}, time.Time.Compare)
	return used.Add(time.Duration(c.Wanted.Expire))
}

// Status returns its progress as the API shows it.
func (c Copy) Status() model.CopyStatus {
	p := c.Present()
	s := model.CopyStatus{Name: c.Name, State: c.State(), Serial: c.Wanted.Serial, Failure: p.Failure}
	if !p.Erases {
		s.Warnings = strings.FieldsFunc(p.Warning, func(r rune) bool { return r == '\n' })
	}
	if step, ok := c.Step(); ok {
		verbs := map[StepKind]string{
			Place: "placing", Deploy: "starting", Restore: "filling", Seed: "seeding", Halt: "stopping",
			Erase: "erasing", SetPassword: "securing", RevokePasswords: "securing", EmptyRedis: "emptying",
		}
		s.Doing = verbs[step.Kind] + " " + step.Environment
		if step.Kind == Deploy && step.Environment == c.Name {
			s.Rollout = p.Pending
		}
	} else if p.Failure != "" && c.IsStaging() {
		s.Rollout = p.Pending
	}
	return s
}

// Document returns a preview as the API shows it.
func (c Copy) Document() model.Preview {
	doc := model.Preview{CopyStatus: c.Status()}
	if doc.State == model.CopyStarting || doc.State == model.CopyReady {
		doc.Address, doc.Commit, doc.ExpiresAt = c.Wanted.Address, c.Wanted.Commit, c.ExpiresAt()
	}
	return doc
}
