// This file begins and ends the maintenance of an environment's site. The environment's page then shows which hosts have
// not confirmed the change.

package console

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// canEndMaintenance reports whether the environment is in maintenance. It is also true if, after a
// database restore, a host still has a newer maintenance setting than the database.
func canEndMaintenance(e model.Environment) bool {
	return e.Maintenance != nil || slices.ContainsFunc(e.KeptRules, func(k model.KeptRule) bool { return k.Rule == model.MaintenanceRule })
}

// absentHosts returns the names of the hosts that cannot confirm a change now.
func absentHosts(e model.Environment) (names []string) {
	for _, h := range e.Hosts {
		if !h.Present || h.Stopping {
			names = append(names, h.Name)
		}
	}
	return names
}

// askSite prepares the confirmation page for turning an environment's maintenance on or off, and returns
// the environment. It adds a warning about disconnected hosts, which would not receive the change.
func (q *question) askSite(v *visit) (model.Environment, error) {
	name := q.Fields.Get("environment")
	q.Back, q.Once = pagePath("environments", name), true
	e, err := v.console.api.Environment(v.request.Context(), name)
	if absent := absentHosts(e); len(absent) > 0 {
		q.Warning = []string{"These absent hosts may serve visitors as before until they connect again: " + strings.Join(absent, ", ")}
	}
	return e, err
}

func beginSiteMaintenance(v *visit, q *question, confirmed bool) *access.Problem {
	e, err := q.askSite(v)
	if err != nil {
		return problemOf(err)
	}
	if !confirmed {
		q.Title, q.Reason = fmt.Sprintf("Begin site maintenance of %s?", e.Name), true
		q.Lines = []string{"Visitors get the status 503 and a maintenance page. The processes keep running, and deployments and tasks work as usual."}
		for _, d := range e.Domains {
			q.List = append(q.List, d.Name)
		}
		return nil
	}
	// Someone else may have turned maintenance on since the page was loaded. Keep their values for the fields that this form does not set.
	in, keep := model.MaintenanceRequest{Reason: strings.TrimSpace(q.Fields.Get("reason"))}, []string{"page", "allow", "retry_after"}
	if in.Reason == "" {
		keep = append(keep, "reason")
	}
	_, err = v.console.api.AmendEnvironmentMaintenance(v.request.Context(), e.Name, in, keep)
	return problemOf(err)
}

// endSiteMaintenance takes an environment out of maintenance, unless the maintenance has changed since the user saw the confirmation page.
func endSiteMaintenance(v *visit, q *question, confirmed bool) *access.Problem {
	e, err := q.askSite(v)
	switch {
	case err != nil:
		return problemOf(err)
	case !canEndMaintenance(e) && confirmed:
		return nil
	case !canEndMaintenance(e):
		return problemOf(model.ErrState.Because("%s is not in maintenance", e.Name).Hinted("go back to see its present state"))
	}
	q.Title, q.Lines = fmt.Sprintf("End site maintenance of %s?", e.Name), []string{"Visitors reach the application again."}
	var since time.Time
	if m := e.Maintenance; m != nil {
		since = m.Since
		begun := fmt.Sprintf("It was begun at %s by %s: %s", since.UTC().Format("2006-01-02 15:04 UTC"), m.By, m.Reason)
		q.Lines = append(q.Lines, strings.TrimSuffix(begun, ": "))
	}
	if problem := q.expect(confirmed, since.UTC().Format(time.RFC3339Nano)); problem != nil || !confirmed {
		return problem
	}
	_, err = v.console.api.EndEnvironmentMaintenance(v.request.Context(), e.Name)
	return problemOf(err)
}
