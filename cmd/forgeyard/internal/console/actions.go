// This file runs every action in the same way. A GET shows its confirmation, which changes nothing. A POST of that form
// acts once, and leads to the result. A refusal shows the confirmation again, as it was typed.

package console

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/signin"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

var errCSRF = &access.Fault{
	Status: http.StatusForbidden, Code: "FY-AUTH-031", Message: "the form was not loaded in this sign-in session",
	Hint: "load the page again and repeat the action",
}

// errMoved refuses a confirmation whose plan is outdated.
var errMoved = model.ErrUnexpected

// actTimeout limits an action, which continues when its visitor has left.
const actTimeout = time.Minute

// action is something that a visitor can do.
type action struct {
	// subject lists the fields that say what it acts on. Only these are read from a link, so no link can tick a box.
	subject string
	// ask fills in the confirmation. It changes nothing.
	ask func(*visit, *question) error
	// do carries out the confirmed form.
	do func(*visit, form) (result, error)
}

// result says how an action has ended.
type result struct {
	Next     string // the page that shows the effect
	Text     string // if set, it is shown with Warnings before that page
	Warnings []string
	Items    []resultItem
}

// resultItem is one thing that an action has found. Its command may be empty.
type resultItem struct{ Text, Command string }

func actions() map[string]action {
	all := map[string]action{}
	for _, some := range []map[string]action{fleetActions(), runActions(), releaseActions(), environmentActions()} {
		maps.Copy(all, some)
	}
	return all
}

// activityOf returns the kind of work of an action's request, by which cluster maintenance refuses it.
func activityOf(action string) access.Activity {
	switch action {
	case "promote", "rollback-channel":
		return access.Promotion
	case "drain", "undrain", "transfer-leader", "maintenance", "drain-agent", "undrain-agent", "release-agent",
		"abort", "cancel-task", "cancel-run", "cancel-build":
		return 0
	}
	return access.Write // Each state that forbids a deployment forbids this too.
}

// actionPage is the data of the page of an action. At most one of Question, Result and Retry is set.
type actionPage struct {
	Question *question
	Result   *result
	Retry    *question // sends a confirmation again whose outcome is unknown
	Unknown  bool
	Back     string
	Address  string // where the page can be loaded again without a POST
}

func (v *visit) showAction(w http.ResponseWriter, status int, title string, page actionPage) {
	v.console.render(w, status, v.view(section{Title: title, Path: page.Back, template: "confirm"}, page, false))
}

// confirm shows the confirmation of an action.
func (c *Console) confirm(w http.ResponseWriter, r *http.Request) {
	a, known := actions()[r.PathValue("action")]
	if !known {
		c.missing(w, r)
		return
	}
	fields := r.URL.Query()
	if !fields.Has(pageField) { // With an id in its address, the page knows after Back whether it was confirmed.
		http.Redirect(w, r, newQuestion(r.PathValue("action"), a.subject, fields).address(), http.StatusSeeOther)
		return
	}
	v, q := c.visit(r), newQuestion(r.PathValue("action"), a.subject, fields)
	if done, found := c.acted.ofPage(v.caller(), fields.Get(pageField)); found {
		done.Text = "You have confirmed this already."
		v.showAction(w, http.StatusOK, "Done", actionPage{Result: &done})
		return
	}
	err := v.ask(a, q)
	v.note(err)
	switch {
	case err == nil:
		v.showAction(w, http.StatusOK, "Confirm", actionPage{Question: q, Back: q.Back})
	case isRefusal(err):
		v.showAction(w, statusOf(err), "Refused", actionPage{Back: q.Back})
	default:
		v.showAction(w, statusOf(err), "The plan is unknown", actionPage{Back: q.Back})
	}
}

// ask fills in a question within a time limit.
func (v *visit) ask(a action, q *question) error {
	whole := v.request
	ctx, cancel := context.WithTimeout(whole.Context(), 2*slowTimeout)
	defer cancel()
	v.request = whole.WithContext(ctx)
	defer func() { v.request = whole }()
	defer q.refuseInMaintenance(v)
	return a.ask(v, q)
}

// isRefusal reports whether a failed call has certainly changed nothing. After any other error that is unknown, because
// PostgreSQL may have gone away between a write and the read of its result.
func isRefusal(err error) bool {
	return statusOf(err) < http.StatusInternalServerError && !problemOf(err).OutcomeUnknown
}

// act carries out a confirmation.
func (c *Console) act(w http.ResponseWriter, r *http.Request) {
	name := r.PathValue("action")
	a, known := actions()[name]
	switch {
	case !signin.ValidCSRF(r):
		v := c.visit(r)
		v.note(errCSRF)
		q := newQuestion(name, a.subject, r.PostForm)
		v.showAction(w, errCSRF.Status, "Refused", actionPage{Back: q.address(), Address: q.address()})
		return
	case name == "signout":
		c.sessions.SignOut(w, r)
		return
	case !known:
		c.missing(w, r)
		return
	}
	typed := form{r.PostForm}
	done, err := c.acted.once(access.CallerOf(r.Context()), name, typed, func() (result, error) {
		// A second tap makes the browser cancel its first request, and must then find that request's result.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), actTimeout)
		defer cancel()
		return a.do(c.blankVisit(r.WithContext(ctx)), typed)
	})
	if err == nil && done.Text == "" {
		http.Redirect(w, r, done.Next, http.StatusSeeOther)
		return
	}
	v, q := c.visit(r), newQuestion(name, a.subject, r.PostForm)
	if err == nil {
		v.showAction(w, http.StatusOK, "Done", actionPage{Result: &done, Address: q.address()})
		return
	}
	v.showFailure(w, a, q, typed, err)
}

// showFailure shows why an action has failed, above its form.
func (v *visit) showFailure(w http.ResponseWriter, a action, q *question, typed form, failure error) {
	q.typed, q.refusal = typed, problemOf(failure)
	asked := v.ask(a, q)
	v.problems = slices.Insert(v.problems, 0, *q.refusal)
	page := actionPage{Back: q.Back, Address: q.address()}
	if !isRefusal(failure) {
		// The earlier form is sent again, and not a new one, so that the fleet recognizes it.
		page.Unknown, page.Retry = true, q.repeat()
		v.showAction(w, statusOf(failure), "Outcome unknown", page)
		return
	}
	if v.note(asked); asked == nil {
		page.Question = q
	}
	v.showAction(w, statusOf(failure), "Refused", page)
}

// missing answers a request for a page that does not exist.
func (c *Console) missing(w http.ResponseWriter, r *http.Request) {
	v := c.visit(r)
	v.note(access.ErrNotFound.Because("the console has no page at this address").Hinted("check the link"))
	v.showAction(w, http.StatusNotFound, "No such page", actionPage{Back: "/console/"})
}
