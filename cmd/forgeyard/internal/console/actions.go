// This file runs the actions that users trigger in the console, and defines those that concern the
// fleet itself. Each action first shows what the API says would happen, and asks for confirmation.

package console

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"sync"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/signin"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/client"
)

var errCSRF = &access.Fault{
	Status: http.StatusForbidden, Code: "FY-AUTH-031", Message: "the form was not loaded in this sign-in session",
	Hint: "load the page again and repeat the action",
}

var errMoved = &access.Fault{
	Status: http.StatusConflict, Code: "FY-API-030", Message: "the state has changed since the confirmation page was shown",
	Hint: "go back, look again, and repeat the action if you still want it",
}

// question is the confirmation page of an action.
type question struct {
	Action  string
	Title   string
	Lines   []string
	Warning []string
	Fields  url.Values // Fields are sent again with the confirmation.
	Back    string
	Next    string   // the page to show after the action is confirmed; if empty, the previous page
	List    []string // List describes what will change.
	Changes *changes
	Undo    *undoView // Undo is set if a rollback leaves a migration in the data.
	Reason  bool      // Reason is set if the user may enter a reason.

	Variable *variableInput // Variable is set if the form has an input for an environment variable.
	Choices  []choice
	// AskAgain shows the form again below the error message if the action is refused, so that the user can correct it.
	AskAgain bool
	// Result is the message that the user sees, together with Warning, after a confirmed action has run.
	Result string
	// Once makes the console ignore a second submission of the same form. It is needed for those actions
	// on environments that the API might otherwise perform twice.
	Once bool
	// Dangerous marks an action that takes a site down or discards data.
	Dangerous bool
}

// choice is a checkbox with which the user accepts a risk.
type choice struct {
	Name, Label       string
	Required, Checked bool
}

// actedKeys remembers the idempotency keys of the most recent actions that succeeded on this daemon.
type actedKeys struct {
	mu      sync.Mutex
	digests [][sha256.Size]byte // oldest first
}

func (a *actedKeys) has(key string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return key != "" && slices.Contains(a.digests, sha256.Sum256([]byte(key)))
}

func (a *actedKeys) add(key string) {
	const most = 1024
	a.mu.Lock()
	defer a.mu.Unlock()
	a.digests = append(a.digests[max(0, len(a.digests)-most+1):], sha256.Sum256([]byte(key)))
}

// key returns the idempotency key, so that a form submitted twice acts once.
func (q *question) key() string { return q.Fields.Get("key") }

// expect keeps a user from confirming an outdated form. The parameter basis describes the current state, and expect
// saves it in the form. When the user confirms, expect returns a problem if the saved value no longer matches.
func (q *question) expect(confirmed bool, basis string) *access.Problem {
	if confirmed && q.Fields.Get("expect") != basis {
		return problemOf(errMoved)
	}
	q.Fields.Set("expect", basis)
	return nil
}

// action is the handler of a console action. It first returns a confirmation page, and performs the action once the user has confirmed.
type action func(v *visit, q *question, confirmed bool) *access.Problem

func (c *Console) act(w http.ResponseWriter, r *http.Request) {
	name := r.PathValue("action")
	q := &question{Action: name, Back: "/console/"}
	do, known := map[string]action{
		"drain":           changeMember("Drain", "/console/members", (*client.Client).DrainMember),
		"undrain":         changeMember("Undrain", "/console/members", (*client.Client).UndrainMember),
		"transfer-leader": changeMember("Transfer leadership to", "/console/leadership", (*client.Client).TransferLeader), "maintenance": setMaintenance,
	}[name]
	if !known {
		do, known = workActions()[name]
	}
	v, confirmed := c.visit(r), r.PostFormValue("confirmed") != ""
	q.Fields = r.PostForm
	q.Fields.Del("confirmed")
	if !confirmed {
		q.Fields.Set("key", rand.Text())
	}
	var problem *access.Problem
	switch {
	case !signin.ValidCSRF(r):
		problem = problemOf(errCSRF)
	case name == "signout":
		c.sessions.SignOut(w, r)
		return
	case !known:
		problem = problemOf(access.ErrNotFound)
	case confirmed && c.acted.has(q.key()):
		q.Next = pagePath("environments", q.Fields.Get("environment"))
	default:
		if problem = do(v, q, confirmed); problem == nil && confirmed && q.Once {
			c.acted.add(q.key())
		}
	}
	s := section{Title: "Confirm", Path: q.Back, template: "confirm"}
	switch {
	case problem != nil:
		s.Title, v.problems = "Refused", append(v.problems, *problem)
		if !q.AskAgain {
			q.Title = ""
		}
		if problem.OutcomeUnknown {
			s.Title = "Outcome unknown"
		}
		c.render(w, http.StatusConflict, v.view(s, q, false))
	case q.Result != "":
		s.Title = "Sent"
		c.render(w, http.StatusOK, v.view(s, q, false))
	case confirmed:
		http.Redirect(w, r, cmp.Or(q.Next, q.Back), http.StatusSeeOther)
	default:
		c.render(w, http.StatusOK, v.view(s, q, false))
	}
}

func changeMember(
	verb, back string, method func(*client.Client, context.Context, model.MemberRequest) (model.Change, error),
) action {
	return func(v *visit, q *question, confirmed bool) *access.Problem {
		q.Back = back
		// The parse error is ignored, because only the form on the confirmation page sends the "config" field.
		expected, _ := strconv.ParseUint(q.Fields.Get("config"), 10, 64)
		req := model.MemberRequest{
			Node: q.Fields.Get("node"), DryRun: !confirmed, ExpectedConfig: fsm.ConfigVersion(expected),
		}
		plan, err := method(v.console.api, v.request.Context(), req)
		problem := problemOf(err)
		if problem == nil && !confirmed && !plan.Verdict.Allowed && !plan.Already {
			problem = problemOf(plan.Verdict.Err())
		}
		q.Fields.Set("config", fmt.Sprint(plan.Config))
		q.Title, q.Warning = verb+" "+plan.Name+"?", plan.Verdict.Warnings
		if before, after := plan.Verdict.Before, plan.Verdict.After; after.Voters > 0 {
			q.Lines = append(q.Lines, fmt.Sprintf("Available voters: %d now, %d afterwards. The quorum needs %d.",
				before.Available, after.Available, after.Needed))
		}
		if plan.Verdict.LeaderMoves || q.Action == "transfer-leader" {
			q.Lines = append(q.Lines, "Leadership moves away from "+plan.Before.Leader+", and every role takes a new epoch. Running jobs continue.")
		}
		return problem
	}
}

func setMaintenance(v *visit, q *question, confirmed bool) *access.Problem {
	q.Back = "/console/maintenance"
	req := model.MaintenanceRequest{DryRun: !confirmed}
	if err := req.State.UnmarshalText([]byte(q.Fields.Get("state"))); err != nil {
		return problemOf(access.ErrBadRequest.Because("choose a maintenance state"))
	}
	if req.State != fsm.Normal {
		req.Reason, req.For = q.Fields.Get("reason"), q.Fields.Get("for")
	}
	if epoch, err := strconv.ParseUint(q.Fields.Get("epoch"), 10, 64); err == nil {
		req.ExpectedEpoch = new(fsm.Epoch(epoch))
	}
	plan, err := v.console.api.SetMaintenance(v.request.Context(), req)
	q.Fields.Set("epoch", fmt.Sprint(plan.Before.Epoch))
	q.Title = fmt.Sprintf("Change cluster maintenance from %s to %s?", plan.Before.State, req.State)
	q.Lines = []string{maintenanceEffect(req.State)}
	if req.Reason != "" {
		q.Lines = append(q.Lines, "Reason: "+req.Reason)
	}
	if req.For != "" {
		q.Lines = append(q.Lines, "It ends by itself after "+req.For+".")
	}
	return problemOf(err)
}

func maintenanceEffect(m fsm.Maintenance) string {
	return map[fsm.Maintenance]string{
		fsm.Normal:             "Everything works.",
		fsm.NoScheduling:       "No job starts. Runs are accepted, and running jobs continue.",
		fsm.NoReleasePromotion: "Promotions are held. Everything else works.",
		fsm.ReadOnly:           "No run is accepted, no job starts, nothing is promoted or deployed. Running jobs continue.",
		fsm.FullMaintenance:    "As ReadOnly, and every role is stopped.",
	}[m]
}
