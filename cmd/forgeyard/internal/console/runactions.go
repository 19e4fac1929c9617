// This file defines the actions on runs, builds and agents.

package console

import (
	"cmp"
	"context"
	"fmt"
	"net/url"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	source "github.com/forgeyard/forgeyard/roles/source/model"
)

func runActions() map[string]action {
	return map[string]action{
		"cancel-run":  {"run job", askCancelRun, cancelRun},
		"rerun-run":   {"run job failed", askRerunRun, rerunRun},
		"start-build": {"repository ref", askStartBuild, startBuild},
		"rerun-build": {"build job failed", askRerunBuild, rerunBuild},
		"cancel-build": buildAction("Cancel %s?", "Its running jobs are stopped, and it releases nothing.",
			access.BuildCancel, (*client.Client).CancelBuild),
		"approve-build": buildAction("Build %s?",
			"This commit of a fork then runs on the agents of the fork pool. Read it first.",
			access.BuildApprove, (*client.Client).ApproveBuild),
		"drain-agent": agentAction("Drain %s?", "It finishes its jobs and gets no new one.",
			(*client.Client).DrainAgent),
		"undrain-agent": agentAction("Undrain %s?", "It gets jobs again.", (*client.Client).UndrainAgent),
		"release-agent": agentAction("End the quarantine of %s?", "It gets jobs again.", (*client.Client).ReleaseAgent),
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
	if job := q.Get("job"); job != "" {
		q.Title = "Cancel the job " + job + " of " + run.Name + "?"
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
	return err
}

func rerunRun(v *visit, f form) (result, error) {
	in, _ := rerunRequest(f)
	run, err := v.console.api.RerunRun(v.request.Context(), f.key(), f.Get("run"), in)
	return result{Next: pagePath("runs", run.ID)}, err
}

func (q *question) askAboutBuild(v *visit, title, effect string, needs access.Permission) error {
	q.Back = pagePath("builds", q.Get("build"))
	b, err := v.console.api.Build(v.request.Context(), q.Get("build"))
	q.need(v, needs, b.Repository)
	q.Title = fmt.Sprintf(title, buildName(b))
	q.say("%s at %s: %s", b.Ref.Short(), source.ShortCommit(b.Commit), b.Title)
	q.say("%s", effect)
	return err
}

type buildMethod func(*client.Client, context.Context, string) (source.Build, error)

func buildAction(title, effect string, needs access.Permission, method buildMethod) action {
	ask := func(v *visit, q *question) error { return q.askAboutBuild(v, title, effect, needs) }
	return action{"build", ask, func(v *visit, f form) (result, error) {
		_, err := method(v.console.api, v.request.Context(), f.Get("build"))
		return result{Next: pagePath("builds", f.Get("build"))}, err
	}}
}

func askRerunBuild(v *visit, q *question) error {
	_, effect := rerunRequest(q.form)
	return q.askAboutBuild(v, "Run %s again?", effect, access.BuildStart)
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
	q.say("Its current commit is built, with the secrets and releases that the repository's rights give this ref.")
	return nil
}

func startBuild(v *visit, f form) (result, error) {
	in := source.StartRequest{Repository: f.Get("repository"), Ref: f.text("ref")}
	b, err := v.console.api.StartBuild(v.request.Context(), f.key(), in)
	return result{Next: pagePath("builds", b.ID)}, err
}

type agentMethod func(*client.Client, context.Context, string, model.AgentRequest) (model.AgentDocument, error)

func agentAction(title, effect string, method agentMethod) action {
	ask := func(v *visit, q *question) error {
		q.Back, q.Title = pagePath("agents", q.Get("agent")), fmt.Sprintf(title, q.Get("agent"))
		q.need(v, access.ClusterManage, "")
		a, err := v.console.api.Agent(v.request.Context(), q.Get("agent"))
		q.say("It is %s, and %d of its %d slots are in use. %s", a.State, a.Held, a.Slots, effect)
		return err
	}
	return action{"agent", ask, func(v *visit, f form) (result, error) {
		_, err := method(v.console.api, v.request.Context(), f.Get("agent"), model.AgentRequest{})
		return result{Next: pagePath("agents", f.Get("agent"))}, err
	}}
}
