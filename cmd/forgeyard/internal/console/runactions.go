// This file defines the actions on runs, builds and agents.

package console

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	source "github.com/forgeyard/forgeyard/roles/source/model"
)

func runActions() map[string]action {
	return map[string]action{
		"cancel-run":    {"run job", askCancelRun, cancelRun},
		"rerun-run":     {"run job failed", askRerunRun, rerunRun},
		"start-build":   {"repository ref", askStartBuild, startBuild},
		"rerun-build":   {"build job failed", askRerunBuild, rerunBuild},
		"cancel-build":  {"build", askCancelBuild, cancelBuild},
		"approve-build": {"build", askApproveBuild, approveBuild},
		"drain-agent": agentAction("Drain %s?", "It finishes its jobs and gets no new one.",
			(*client.Client).DrainAgent, func(a model.AgentInfo) bool { return a.DrainRequestedAt != nil }),
		"undrain-agent": agentAction("Undrain %s?", "It gets jobs again.", (*client.Client).UndrainAgent,
			func(a model.AgentInfo) bool { return a.DrainRequestedAt == nil }),
		"release-agent": agentAction("End the quarantine of %s?", "It gets jobs again.", (*client.Client).ReleaseAgent,
			func(a model.AgentInfo) bool { return a.QuarantinedAt == nil }),
	}
}

// runPath returns the page of the run and the job that a form names.
func runPath(f form) string {
	if job := f.Get("job"); job != "" {
		return pagePath("runs", f.Get("run")) + "?job=" + url.QueryEscape(job)
	}
	return pagePath("runs", f.Get("run"))
}

func askCancelRun(v *visit, q *question) error {
	q.Back, q.Reason = runPath(q.form), true
	q.need(v, access.RunCancel, "")
	run, err := v.console.api.Run(v.request.Context(), q.Get("run"))
	if run.Counts.Open() == 0 {
		q.obstruct("The run has ended, in the state " + string(run.State) + ".")
	}
	if job := q.Get("job"); job != "" {
		q.Title = "Cancel the job " + job + " of " + run.Name + "?"
		if !slices.ContainsFunc(run.Jobs, func(j model.Job) bool { return j.Name == job && !j.State.Ended() }) {
			q.obstruct("The run has no unfinished job of that name.")
		}
		q.say("The jobs that need its success are skipped.")
		return err
	}
	q.Title = "Cancel the run " + run.Name + "?"
	q.say("%d of its %d jobs have not ended, and %d of those run.",
		run.Counts.Open(), run.Counts.Total(), run.Counts.Leased)
	return err
}

func cancelRun(v *visit, f form) (result, error) {
	in := model.CancelRequest{Job: f.Get("job"), Reason: f.text("reason")}
	_, err := v.console.api.CancelRun(v.request.Context(), f.Get("run"), in)
	return result{Next: runPath(f)}, err
}

// rerunRequest reads from the form which jobs to repeat, and describes the effect.
func rerunRequest(f form) (in model.RerunRequest, effect string) {
	const rest = ". The other jobs keep their results and outputs."
	switch job := f.Get("job"); {
	case job != "":
		in.Jobs = []string{job}
		return in, "The job " + job + " is repeated, with those that wait for it" + rest
	case f.Get("failed") != "":
		in.Failed = true
		return in, "The jobs that did not succeed are repeated, with those that wait for them" + rest
	}
	return in, "Every job is repeated."
}

func askRerunRun(v *visit, q *question) error {
	q.Back = runPath(q.form)
	q.need(v, access.RunSubmit, "")
	_, effect := rerunRequest(q.form)
	run, err := v.console.api.Run(v.request.Context(), q.Get("run"))
	q.Title, q.Lines = "Run "+run.Name+" again?", []string{effect}
	if run.State == model.RunRunning {
		q.obstruct("The run has not finished. Wait for it, or cancel it first.")
	} else if b := v.buildOf(run.ID); b != nil {
		q.obstruct("The run belongs to the build " + buildName(*b) + ". Run that again instead.")
	}
	return err
}

func rerunRun(v *visit, f form) (result, error) {
	in, _ := rerunRequest(f)
	run, err := v.console.api.RerunRun(v.request.Context(), f.key(), f.Get("run"), in)
	return result{Next: pagePath("runs", run.ID)}, err
}

// askAboutBuild reads the build that the question names. check returns the error with which the API would refuse.
func (q *question) askAboutBuild(
	v *visit, title, effect string, needs access.Permission, check func(source.Build) error,
) error {
	q.Back = pagePath("builds", q.Get("build"))
	b, err := v.console.api.Build(v.request.Context(), q.Get("build"))
	q.need(v, needs, b.Repository)
	q.Title = fmt.Sprintf(title, buildName(b))
	q.say("%s at %s: %s", b.Ref.Short(), source.ShortCommit(b.Commit), b.Title)
	if q.refuse(check(b)); len(q.Obstacles) == 0 {
		q.say("%s", effect)
	}
	return err
}

func askCancelBuild(v *visit, q *question) error {
	q.Reason = true
	return q.askAboutBuild(v, "Cancel %s?", "Its running jobs are stopped, and it releases nothing.",
		access.BuildCancel, source.Build.CheckCancel)
}

func cancelBuild(v *visit, f form) (result, error) {
	_, err := v.console.api.CancelBuildBecause(v.request.Context(), f.Get("build"), f.text("reason"))
	return result{Next: pagePath("builds", f.Get("build"))}, err
}

func askApproveBuild(v *visit, q *question) error {
	const effect = "This commit of a fork then runs on the agents of the fork pool. Read it first."
	return q.askAboutBuild(v, "Build %s?", effect, access.BuildApprove, source.Build.CheckApproval)
}

func approveBuild(v *visit, f form) (result, error) {
	_, err := v.console.api.ApproveBuild(v.request.Context(), f.Get("build"))
	return result{Next: pagePath("builds", f.Get("build"))}, err
}

func askRerunBuild(v *visit, q *question) error {
	_, effect := rerunRequest(q.form)
	return q.askAboutBuild(v, "Run %s again?", effect, access.BuildStart, source.Build.CheckRerun)
}

func rerunBuild(v *visit, f form) (result, error) {
	in, _ := rerunRequest(f)
	b, err := v.console.api.RerunBuild(v.request.Context(), f.key(), f.Get("build"), in)
	return result{Next: pagePath("builds", b.ID)}, err
}

func askStartBuild(v *visit, q *question) error {
	repository, ref := q.Get("repository"), q.text("ref")
	q.Back = pagePath("repositories", repository) + "?ref=" + url.QueryEscape(ref)
	q.need(v, access.BuildStart, repository)
	q.Title = fmt.Sprintf("Build %s of %s?", cmp.Or(ref, "the default branch"), repository)
	why, err := v.console.api.WhyRef(v.request.Context(), repository, ref, "")
	if isMissing(err) { // After any other error the build may still start.
		return err
	}
	if why.Unknown {
		q.refuse(source.RefuseUnseenRef(repository, why.Ref.Short()))
		q.say("%s.", why.Message)
		return nil
	}
	q.say("Its current commit is built, with the secrets and releases that the repository's rights give this ref.")
	return nil
}

func startBuild(v *visit, f form) (result, error) {
	in := source.StartRequest{Repository: f.Get("repository"), Ref: f.text("ref")}
	b, err := v.console.api.StartBuild(v.request.Context(), f.key(), in)
	return result{Next: pagePath("builds", b.ID)}, err
}

type agentMethod func(*client.Client, context.Context, string, model.AgentRequest) (model.AgentDocument, error)

// agentAction returns an action on an agent. isDone reports whether it would change nothing.
func agentAction(title, effect string, method agentMethod, isDone func(model.AgentInfo) bool) action {
	ask := func(v *visit, q *question) error {
		q.Back, q.Title = pagePath("agents", q.Get("agent")), fmt.Sprintf(title, q.Get("agent"))
		q.need(v, access.ClusterManage, "")
		a, err := v.console.api.Agent(v.request.Context(), q.Get("agent"))
		q.say("It is %s, and %d of its %d slots are in use. %s", a.State, a.Held, a.Slots, effect)
		if isDone(a.AgentInfo) {
			q.obstruct("That has been done already.")
		}
		return err
	}
	return action{"agent", ask, func(v *visit, f form) (result, error) {
		_, err := method(v.console.api, v.request.Context(), f.Get("agent"), model.AgentRequest{})
		return result{Next: pagePath("agents", f.Get("agent"))}, err
	}}
}
