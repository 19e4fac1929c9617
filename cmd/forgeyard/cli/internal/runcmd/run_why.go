// This file implements forgeyard run why. It lists the conditions that a submitted job must meet
// before it can start, and marks those that are not met.

package runcmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	schedulermodel "github.com/forgeyard/forgeyard/roles/scheduler/model"
)

func (a *app) whyCommand() *cobra.Command {
	return &cobra.Command{
		Use: "why RUN [JOB]", Short: "Say why the jobs of a run wait", Args: shell.Args(1, 2, "RUN [JOB]"),
		Example:           "  forgeyard run why 01JDVW\n  forgeyard run why 01JDVW test",
		ValidArgsFunction: a.completeRunJob,
		RunE: func(c *cobra.Command, given []string) error {
			id, err := a.RunID(c.Context(), given[0])
			if err != nil {
				return err
			}
			d, err := shell.Call1(c.Context(), a.App, (*client.Client).WhyRun, id)
			if err != nil {
				return err
			}
			if len(given) == 2 {
				return a.whyJob(c, d, given[1])
			}
			return a.Print(whyResult(d))
		},
	}
}

// whyJob prints the explanation for a single job. The daemon's response omits jobs that have ended.
func (a *app) whyJob(c *cobra.Command, d schedulermodel.WhyDocument, name string) error {
	run, err := a.run(c.Context(), d.Run)
	if err != nil {
		return err
	}
	j, err := jobOf(run, name)
	if err != nil {
		return err
	}
	d.Jobs = slices.DeleteFunc(d.Jobs, func(w schedulermodel.JobWhy) bool { return w.Job != j.Name })
	d.More = 0
	if len(d.Jobs) == 0 && j.State.Ended() && (a.Format == shell.FormatTable || a.Format == shell.FormatWide) {
		return a.Print(shell.Result{Draw: func(p *shell.Painter) {
			p.Line("job %s is not waiting: it has %s", j.Name, runStateCell(p, string(j.State)))
			if j.Reason != "" {
				p.Prose("why: %s", j.Reason)
			}
		}})
	}
	return a.Print(whyResult(d))
}

func whyResult(d schedulermodel.WhyDocument) shell.Result {
	var names []string
	for _, j := range d.Jobs {
		names = append(names, "job/"+j.Job)
	}
	return shell.Result{Doc: d, Names: names, Draw: func(p *shell.Painter) {
		if len(d.Jobs) == 0 {
			p.Line("run %s is not waiting: all its jobs have finished", d.Run)
			return
		}
		for i, j := range d.Jobs {
			if i > 0 {
				p.Line("")
			}
			drawWhy(p, j, d.Scheduler)
		}
		if d.More > 0 {
			p.Line("")
			p.Line("and %d more %s that %s not ended", d.More, shell.Plural(d.More, "job"), map[bool]string{true: "has", false: "have"}[d.More == 1])
		}
		p.Line("at %s", shell.Stamp(d.At))
	}}
}

// link is one of the conditions that must hold before a job can start.
type link struct {
	name string
	code schedulermodel.ReasonCode
	fine string // the text to print if the condition holds, if any
}

// links returns the chain of conditions that a job must meet, one after another, before it can start.
func links(s schedulermodel.RoleState) []link {
	owner := s.Owner
	if owner == "" {
		owner = "a daemon"
	}
	return []link{
		{"cancel", schedulermodel.WaitsForCancel, ""},
		{"group", schedulermodel.WaitsForGroup, ""},
		{"needs", schedulermodel.WaitsForNeeds, "none is open"},
		{"backoff", schedulermodel.WaitsForBackoff, ""},
		{"scheduler", schedulermodel.WaitsForScheduler, "active on " + owner},
		{"labels", schedulermodel.WaitsForLabels, "an agent carries them"},
		{"capacity", schedulermodel.WaitsForCapacity, "an agent is free"},
		{"turn", schedulermodel.WaitsForTurn, ""},
		{"agent", schedulermodel.WaitsForAgent, ""},
	}
}

// drawWhy prints the conditions for one job to start, and whether each holds.
func drawWhy(p *shell.Painter, j schedulermodel.JobWhy, s schedulermodel.RoleState) {
	if len(j.Reasons) == 0 {
		p.Line("job %s runs (%s)", j.Job, j.State)
		return
	}
	p.Line("job %s does NOT run (%s)", j.Job, runStateCell(p, j.State))
	for _, l := range links(s) {
		r := reasonOf(j, l.code)
		switch {
		case r != nil:
			drawLink(p, brokenMarkCell(p, *r), l.name, r.Message)
			drawEvidence(p, *r)
		case l.fine == "":
		case l.isIrrelevant(j):
			drawLink(p, shell.Plain("--"), l.name, "nobody to ask")
		default:
			drawLink(p, p.Good("ok"), l.name, l.fine)
		}
	}
	for _, fix := range fixes(j, s) {
		p.Prose("fix: %s", fix)
	}
}

func reasonOf(j schedulermodel.JobWhy, code schedulermodel.ReasonCode) *schedulermodel.Reason {
	for i := range j.Reasons {
		if j.Reasons[i].Code == code {
			return &j.Reasons[i]
		}
	}
	return nil
}

// isIrrelevant reports whether the scheduling condition l can be ignored when explaining why job j is waiting.
// Capacity is irrelevant if no agent has the job's labels. Labels are irrelevant if there are no agents.
func (l link) isIrrelevant(j schedulermodel.JobWhy) bool {
	switch l.code {
	case schedulermodel.WaitsForCapacity:
		return reasonOf(j, schedulermodel.WaitsForLabels) != nil
	case schedulermodel.WaitsForLabels:
		r := reasonOf(j, schedulermodel.WaitsForCapacity)
		return r != nil && len(r.Agents) == 0
	}
	return false
}

func drawLink(p *shell.Painter, mark shell.Cell, name, text string) {
	p.Hanging(18, "  %s%s %-10s %s", mark, strings.Repeat(" ", 4-len(mark.Text)), name, text)
}

// waits reports whether r is a normal reason for a job to wait, as opposed to a problem that needs an operator.
func waits(r schedulermodel.Reason) bool {
	switch r.Code {
	case schedulermodel.WaitsForScheduler, schedulermodel.WaitsForLabels:
		return false
	case schedulermodel.WaitsForCapacity:
		return slices.ContainsFunc(r.Agents, func(f schedulermodel.AgentFit) bool { return f.State == "busy" })
	}
	return true
}

func brokenMarkCell(p *shell.Painter, r schedulermodel.Reason) shell.Cell {
	if waits(r) {
		return p.Warn("wait")
	}
	return p.Bad("FAIL")
}

func drawEvidence(p *shell.Painter, r schedulermodel.Reason) {
	if r.Until != nil {
		p.Line("       until %s", shell.Stamp(*r.Until))
	}
	for _, f := range r.Agents {
		text := f.Detail
		if len(f.Missing) > 0 {
			text = "lacks " + strings.Join(f.Missing, ", ")
		}
		p.Hanging(9, "       %s  %s  %d/%d slots  %s", f.Agent, f.State, f.Held, f.Slots, text)
	}
}

// fixes returns advice for a waiting job.
func fixes(j schedulermodel.JobWhy, s schedulermodel.RoleState) []string {
	var out []string
	add := func(format string, args ...any) {
		if s := fmt.Sprintf(format, args...); !slices.Contains(out, s) {
			out = append(out, s)
		}
	}
	for _, r := range j.Reasons {
		switch r.Code {
		case schedulermodel.WaitsForScheduler:
			if s.Maintenance != "" {
				add("when the work is done: forgeyard cluster maintenance normal")
			} else {
				add("check the scheduler's role: forgeyard cluster roles")
			}
		case schedulermodel.WaitsForLabels:
			own, features := model.SplitFeatures(j.Labels)
			if len(own) > 0 {
				add("start an agent with the labels %s, or change the job's", strings.Join(own, ", "))
			}
			if pool := model.PoolOf(features); pool != "" {
				add("the job runs only in a pool: forgeyard agents pool AGENT %s", pool)
			}
			if slices.Contains(features, model.NoSecretsLabel) {
				add("the job's build may not use secrets: it needs an agent without --secrets-dir that is not trusted")
			}
			if slices.Contains(features, model.TrustedLabel) {
				add("the job needs a trusted agent: forgeyard fleet add agent MACHINE --trusted, or forgeyard agents trust AGENT")
			}
			if len(r.Agents) > 0 { // The closest agent is the first.
				_, features = model.SplitFeatures(r.Agents[0].Missing)
			}
			for _, feature := range features {
				if fix := featureFix(feature); fix != "" {
					add("%s", fix)
				}
			}
		case schedulermodel.WaitsForCapacity:
			if len(r.Agents) == 0 {
				add("start an agent: forgeyard agent --help")
			}
			for _, f := range r.Agents {
				switch f.State {
				case "quarantined":
					add("when %s has been repaired: forgeyard agents release %s", f.Agent, f.Agent)
				case "draining":
					add("let it take work again: forgeyard agents undrain %s", f.Agent)
				case "away":
					add("check its state: forgeyard agents show %s", f.Agent)
				}
			}
		}
	}
	return out
}

// featureFix returns how an agent gets a feature that a job requires, or "" if the label is no such feature.
func featureFix(label string) string {
	switch label {
	case model.FeatureSecrets:
		return "the job names secrets: start an agent with --secrets-dir"
	case model.FeatureContainers, model.FeatureServices:
		return "the job has an image or services: start an agent with --container-runtime"
	case model.FeatureImages, model.FeatureOutputs, model.FeatureCaches, model.FeatureBases, model.FeatureStoredSecrets:
		return "the job needs a newer agent: upgrade the agents to this version"
	}
	return ""
}
