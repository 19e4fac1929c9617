// This file defines the confirmation of an action, and the form that it sends.

package console

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	secret "github.com/forgeyard/forgeyard/roles/secret/model"
)

// These fields are in every form.
const (
	pageField   = "page"   // the id of the confirmation's address
	keyField    = "key"    // the idempotency key
	expectField = "expect" // the state for which the plan was made
)

// form holds the fields of a confirmation.
type form struct{ url.Values }

func (f form) key() string { return f.Get(keyField) }

// text returns a field of one line without the spaces around it.
func (f form) text(name string) string { return strings.TrimSpace(f.Get(name)) }

// value returns the value of a variable or a secret. Browsers send line breaks as CRLF.
func (f form) value() string { return secret.Entered(strings.ReplaceAll(f.Get("value"), "\r\n", "\n")) }

// expect returns an error unless the plan was made for the given state.
func (f form) expect(state string) error {
	if f.Get(expectField) != state {
		return errMoved
	}
	return nil
}

// absent returns the number of hosts that the visitor has agreed to leave out, or nil.
func (f form) absent() *int {
	if !f.Has("leave-out") {
		return nil
	}
	return new(number(f.Get("absent")))
}

// question is the confirmation of an action.
type question struct {
	form // the hidden fields

	Action    string
	Title     string
	Lines     []string
	List      []string // what will change
	Notes     []string
	Warnings  []string
	Obstacles []string // why it cannot be confirmed now
	Lacks     []string // the permissions that it needs, and the visitor lacks
	Changes   *changes
	Undo      *undoView // set if a rollback leaves a migration in the data
	Back      string

	Reason    bool           // whether the visitor may give a reason
	Variable  *variableInput // set if the visitor types a value
	Choices   []choice
	MustType  string // what the visitor must type to confirm
	Verb      string // the button's label, unless it is "Confirm"
	Dangerous bool   // whether it takes a site down or discards data

	link    string
	typed   form            // the form that has failed, if any
	refusal *access.Problem // why it has failed; the code is "" if none has
}

// choice is a checkbox with which the visitor accepts a risk.
type choice struct {
	Name, Label string
	Required    bool
}

// newQuestion returns a question with a new key, and with those of the given fields that subject lists.
func newQuestion(name, subject string, given url.Values) *question {
	q := &question{form: form{url.Values{}}, Action: name, Back: "/console/", refusal: &access.Problem{}}
	for field := range strings.FieldsSeq(subject) {
		if value := given.Get(field); value != "" {
			q.Set(field, value)
		}
	}
	q.Set(pageField, cmp.Or(given.Get(pageField), rand.Text()))
	q.link = "/console/act/" + url.PathEscape(name) + "?" + q.Encode()
	q.Set(keyField, rand.Text())
	return q
}

// address returns the link that shows the question again.
func (q *question) address() string { return q.link }

// repeat returns a question that sends the failed form again, or nil if that has a value, which may be a secret's.
func (q *question) repeat() *question {
	if q.typed.Has("value") {
		return nil
	}
	fields := maps.Clone(q.typed.Values)
	fields.Del("csrf")
	return &question{form: form{fields}, Action: q.Action, Back: q.Back}
}

// Hidden returns the hidden fields.
func (q *question) Hidden() url.Values { return q.Values }

// Typed returns what the visitor has entered in a field before a refusal.
func (q *question) Typed(name string) string { return q.typed.Get(name) }

// Open reports whether the visitor can confirm.
func (q *question) Open() bool { return len(q.Obstacles)+len(q.Lacks) == 0 }

func (q *question) say(format string, args ...any) {
	q.Lines = append(q.Lines, fmt.Sprintf(format, args...))
}

func (q *question) warn(format string, args ...any) {
	q.Warnings = append(q.Warnings, fmt.Sprintf(format, args...))
}

// refuse puts the error with which the daemon would answer in place of the button. It ignores nil.
func (q *question) refuse(err error) {
	if err != nil {
		q.obstruct(access.Advise(err))
	}
}

// obstruct puts a reason in place of the button, unless it is empty.
func (q *question) obstruct(reason string) {
	if reason != "" && !slices.Contains(q.Obstacles, reason) {
		q.Obstacles = append(q.Obstacles, reason)
	}
}

func (q *question) refuseInMaintenance(v *visit) {
	q.refuse(activityOf(q.Action).Check(v.status.Maintenance.State))
}

func (q *question) offer(name, label string) {
	q.Choices = append(q.Choices, choice{Name: name, Label: label})
}

func (q *question) demand(name, label string) {
	q.Choices = append(q.Choices, choice{Name: name, Label: label, Required: true})
}

// need notes a permission if the visitor lacks it. The API enforces it.
func (q *question) need(v *visit, p access.Permission, name string) {
	if lack := lacking(v.caller(), p, name); lack != "" {
		q.Lacks = append(q.Lacks, lack)
	}
}

// askToLeaveOut needs a tick if more hosts are absent than the environment allows.
func (q *question) askToLeaveOut(absent []string, allowed int) {
	if len(absent) > allowed {
		q.Set("absent", fmt.Sprint(len(absent)))
		q.demand("leave-out",
			"Leave out the absent hosts, which catch up when they return: "+strings.Join(absent, ", "))
	}
}
