// This file lists the actions on environments, and defines those that request or abort a rollout.

package console

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/versionname"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func environmentActions() map[string]action {
	return map[string]action{
		"deploy":            {"environment version", askDeploy, requestRollout(model.Deploy)},
		"rollback":          {"environment version", askRollback, requestRollout(model.Rollback)},
		"restart":           {"environment", askRestart, requestRollout(model.Restart)},
		"stop":              {"environment", askStop, requestRollout(model.Stop)},
		"abort":             {"environment rollout", askAbort, abortRollout},
		"undo":              {undoSubject, askUndo, runUndo},
		"cancel-undo":       {"environment undo", askCancelUndo, cancelUndo},
		"run-task":          {"environment task from", askRunTask, runTask},
		"find-changes":      {"environment", askFindChanges, findChanges},
		"cancel-task":       {"environment task", askCancelTask, cancelTask},
		"begin-maintenance": {"environment", askBeginSiteMaintenance, beginSiteMaintenance},
		"end-maintenance":   {"environment", askEndSiteMaintenance, endSiteMaintenance},
		"set-variable":      {"environment variable secret", askSetVariable, setVariable},
		"unset-variable":    {"environment variable", askUnsetVariable, unsetVariable},
		"set-secret":        {"kind scope name", askSetSecret, setSecret},
		"remove-secret":     {"kind scope name", askRemoveSecret, removeSecret},
	}
}

func rolloutPath(r model.Rollout) string {
	return pagePath("environments", r.Environment) + "?rollout=" + url.QueryEscape(r.ID) + "#rollout"
}

// askAboutEnvironment reads the environment that the question names, whose actions all need env.deploy.
func (q *question) askAboutEnvironment(v *visit) (model.Environment, error) {
	name := q.Get("environment")
	q.Back = pagePath("environments", name)
	q.need(v, access.EnvDeploy, name)
	return v.console.api.Environment(v.request.Context(), name)
}

// askAboutRollout is like askAboutEnvironment, and ties the confirmation to the rollout that is live now.
func (q *question) askAboutRollout(v *visit) (model.Environment, error) {
	e, err := q.askAboutEnvironment(v)
	if e.Live != nil {
		q.Set(expectField, e.Live.ID)
	}
	return e, err
}

// requestRollout returns the function that sends a confirmed rollout. The API recognizes a repeated key before it
// checks what was expected, so a confirmation that is sent twice gets the first one's rollout from any daemon.
func requestRollout(what model.Action) func(*visit, form) (result, error) {
	return func(v *visit, f form) (result, error) {
		in := model.RolloutRequest{
			Version: f.Get("version"), DiscardUnkept: f.Has("discard"), Absent: f.absent(),
			Expect: &model.Expectation{Live: f.Get(expectField), Revision: f.Get("revision")},
		}
		if f.Has("drop-volumes") {
			in.DropVolumes = new(strings.Fields(f.Get("volumes")))
		}
		r, err := v.console.api.RequestRollout(v.request.Context(), f.key(), f.Get("environment"), what, in)
		return result{Next: rolloutPath(r)}, err
	}
}

func askDeploy(v *visit, q *question) error {
	e, err := q.askAboutRollout(v)
	if err != nil {
		return err
	}
	in := model.RolloutRequest{Version: q.Get("version"), Absent: new(len(e.Hosts))} // A tick covers absent hosts.
	plan, err := v.console.api.PlanRollout(v.request.Context(), e.Name, in)
	if err != nil {
		return err
	}
	q.Title = fmt.Sprintf("Deploy %s to the environment %s?", v.versionName(e.Name, plan.Version), e.Name)
	q.Set("revision", plan.Revision)
	q.describePlan(v, e, plan)
	if plan.MigratesAgain {
		q.Dangerous = true
		q.demand("migrate-again", "Run the migration of "+v.versionName(e.Name, plan.Version).String()+" again")
	}
	q.askToLeaveOut(plan.Absent, e.Settings.Rollout.Absent)
	if lacked := plan.MissingVolumes; len(lacked) > 0 {
		q.Set("volumes", strings.Join(lacked, " "))
		q.offer("drop-volumes", "Go on without the files in "+strings.Join(lacked, ", ")+", as with --drop-volume")
	}
	return nil
}

func askRollback(v *visit, q *question) error {
	e, err := q.askAboutRollout(v)
	if err != nil {
		return err
	}
	plan, err := v.console.api.PlanRollback(v.request.Context(), e.Name, q.Get("version"))
	if err != nil {
		return err
	}
	q.Title = fmt.Sprintf("Roll the environment %s back to %s?", e.Name, v.versionName(e.Name, plan.Version))
	q.describePlan(v, e, plan)
	return nil
}

// describePlan adds all that forgeyard env plan prints, and what differs between the two releases.
func (q *question) describePlan(v *visit, e model.Environment, plan model.Plan) {
	named := func(texts []string) (all []string) {
		for _, text := range texts {
			all = append(all, versionname.InProse(text, v.releasesOf(e.Name)))
		}
		return all
	}
	if description := v.describeVersion(e.Name, plan.Version); description != "" {
		q.say("Release: %s", description)
	}
	q.say("On %s, %s: %s.", count(len(plan.Hosts), "host"), plan.Pace(), clip(strings.Join(plan.Hosts, ", "), 300))
	if len(plan.Changes) == 0 && plan.Revision != "" {
		q.say("Nothing changes, because this revision is live.")
	}
	q.List, q.Notes, q.Obstacles = named(plan.Changes), named(plan.Notes), named(plan.Problems)
	q.Undo = v.viewUndo(plan.Undo)
	if len(plan.Absent) > 0 {
		q.warn("These hosts are absent: %s", strings.Join(plan.Absent, ", "))
	}
	if e.Live != nil && e.Live.Revision != plan.Revision {
		q.askAboutUnkept(e)
	}
	project := e.Settings.Project()
	q.warnOfFailures(v.wholeRelease(project, plan.Version))
	q.Changes = v.changes(project, plan.LiveVersion, plan.Version)
}

// askAboutService is like askAboutRollout, for an action that needs a running service.
func (q *question) askAboutService(v *visit) (model.Environment, error) {
	e, err := q.askAboutRollout(v)
	if err == nil && !serves(e) {
		err = model.ErrState.Because("the environment %s runs nothing", e.Name).Hinted("deploy a version to start it")
	}
	return e, err
}

func askRestart(v *visit, q *question) error {
	e, err := q.askAboutService(v)
	if err != nil {
		return err
	}
	q.Title = fmt.Sprintf("Restart the environment %s?", e.Name)
	q.obstruct(e.Blocked)
	q.say("New processes of %s replace the running ones on %s, as in a deployment.",
		v.versionName(e.Name, e.Live.Version), count(len(e.Hosts), "host"))
	if len(e.NewerSecrets) > 0 {
		q.say("They get the newer value of %s.", strings.Join(e.NewerSecrets, ", "))
	}
	if e.Changed {
		q.warn("A restart does not apply the changed settings. A deployment does.")
	}
	q.askAboutUnkept(e)
	q.askToLeaveOut(absentHosts(e), e.Settings.Rollout.Absent)
	return nil
}

func askStop(v *visit, q *question) error {
	e, err := q.askAboutService(v)
	if err != nil {
		return err
	}
	q.Title, q.Dangerous = fmt.Sprintf("Stop the environment %s?", e.Name), true
	q.warn("%s stops on %s, and answers no request until you deploy a version again. Its data stays.",
		v.versionName(e.Name, e.Live.Version), count(len(e.Hosts), "host"))
	if users := envops.WarnOfStop(readAllowed(v, v.console.api.Environments).Environments, e.Name); users != "" {
		q.warn("%s.", sentence(users))
	}
	if e.Blocked != "" {
		q.warn("It cannot be deployed again yet: %s", e.Blocked)
	}
	q.warnOfAbsent(e)
	return nil
}

// warnOfAbsent names the hosts that would not get a change now.
func (q *question) warnOfAbsent(e model.Environment) {
	if absent := absentHosts(e); len(absent) > 0 {
		q.warn("These absent hosts may serve visitors as before until they connect again: %s",
			strings.Join(absent, ", "))
	}
}

const discardLabel = "Delete the files in the VOLUME that is not kept"

// askAboutUnkept warns of the files in an image's VOLUME, and needs a tick if they have changed.
func (q *question) askAboutUnkept(e model.Environment) {
	refused := q.refusal.Code == model.ErrUnkept.Code
	if loss := unkeptLoss(e); loss != "" && !refused { // The refusal says the same.
		q.warn("%s", loss)
	}
	if refused {
		q.refusal.Hint = "nothing was changed; save the files, and then tick the box below"
	}
	changed := slices.ContainsFunc(e.Hosts, func(h model.HostStatus) bool { return h.UnkeptChanged })
	if changed || refused || q.typed.Has("discard") {
		q.demand("discard", discardLabel)
	}
}

func askAbort(v *visit, q *question) error {
	q.Back = pagePath("environments", q.Get("environment"))
	r, err := v.console.api.Rollout(v.request.Context(), q.Get("rollout"))
	if err != nil {
		return err
	}
	q.need(v, access.EnvDeploy, r.Environment)
	what := cmp.Or(v.versionName(r.Environment, r.Version).String(), string(r.Action))
	q.Title = fmt.Sprintf("Abort the rollout of %s in the environment %s?", what, r.Environment)
	q.say("Every host that has switched goes back to what it served before.")
	if r.State.Final() {
		q.Obstacles = append(q.Obstacles, "The rollout has ended, in the state "+string(r.State)+".")
	}
	return nil
}

func abortRollout(v *visit, f form) (result, error) {
	r, err := v.console.api.AbortRollout(v.request.Context(), f.Get("rollout"))
	return result{Next: rolloutPath(r)}, err
}
