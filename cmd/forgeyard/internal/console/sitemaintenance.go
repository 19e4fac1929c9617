// This file begins and ends the maintenance of an environment's site. The environment's page then shows which hosts have
// not confirmed the change.

package console

import (
	"cmp"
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

func askBeginSiteMaintenance(v *visit, q *question) error {
	e, err := q.askAboutEnvironment(v)
	q.Title, q.Reason = fmt.Sprintf("Begin site maintenance of %s?", e.Name), true
	q.say("Visitors get the status 503 and a maintenance page. " +
		"The processes keep running, and deployments and tasks work as usual.")
	if err == nil {
		q.refuse(e.Settings.CheckHasVisitors())
	}
	for _, d := range e.Domains {
		q.List = append(q.List, d.Name)
	}
	q.warnOfAbsent(e)
	return err
}

func beginSiteMaintenance(v *visit, f form) (result, error) {
	// Somebody else may have begun a maintenance meanwhile. What this form does not set stays as they have set it.
	in, keep := model.MaintenanceRequest{Reason: f.text("reason")}, []string{"page", "allow", "retry_after"}
	if in.Reason == "" {
		keep = append(keep, "reason")
	}
	e, err := v.console.api.AmendEnvironmentMaintenance(v.request.Context(), f.Get("environment"), in, keep)
	return result{Next: pagePath("environments", e.Name)}, err
}

// maintenanceID identifies an environment's present maintenance, so that an old form does not end a later one.
func maintenanceID(e model.Environment) string {
	return cmp.Or(e.Maintenance, &model.Maintenance{}).Since.UTC().Format(time.RFC3339Nano)
}

func askEndSiteMaintenance(v *visit, q *question) error {
	e, err := q.askAboutEnvironment(v)
	if err != nil {
		return err
	}
	if !canEndMaintenance(e) {
		return model.ErrState.Because("%s is not in maintenance", e.Name).Hinted("go back to see its present state")
	}
	q.Set(expectField, maintenanceID(e))
	q.Title = fmt.Sprintf("End site maintenance of %s?", e.Name)
	q.obstruct(e.StaysClosed)
	q.say("Visitors reach the application again.")
	if m := e.Maintenance; m != nil {
		q.say("It was begun at %s by %s",
			m.Since.UTC().Format("2006-01-02 15:04 UTC"), strings.TrimSuffix(access.Person(m.By)+": "+m.Reason, ": "))
	}
	q.warnOfAbsent(e)
	return nil
}

func endSiteMaintenance(v *visit, f form) (result, error) {
	ctx, done := v.request.Context(), result{Next: pagePath("environments", f.Get("environment"))}
	e, err := v.console.api.Environment(ctx, f.Get("environment"))
	if err != nil || !canEndMaintenance(e) {
		return done, err
	}
	if err := f.expect(maintenanceID(e)); err != nil {
		return done, err
	}
	_, err = v.console.api.EndEnvironmentMaintenance(ctx, e.Name)
	return done, err
}
