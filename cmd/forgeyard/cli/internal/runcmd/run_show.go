// This file implements forgeyard run show: a run, its jobs, their attempts and their outputs.

package runcmd

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

func (a *app) runShowCommand() *cobra.Command {
	return &cobra.Command{
		Use: "show RUN", Short: "Show a run, its jobs, their attempts and outputs", Args: shell.Args(1, 1, "RUN"),
		ValidArgsFunction: a.completeRun,
		RunE: func(c *cobra.Command, given []string) error {
			id, err := a.RunID(c.Context(), given[0])
			if err != nil {
				return err
			}
			d, err := a.run(c.Context(), id)
			if err != nil {
				return err
			}
			why := ""
			if d.State == model.RunRunning && d.Counts.Leased == 0 && !a.Structured() && a.Format != shell.FormatName {
				why = a.waitsFor(c.Context(), id)
			}
			return a.Print(runResult(d, why))
		},
	}
}

// runResult returns the CLI output for a run. The parameter "why" explains why the run is waiting, and may be empty.
func runResult(d model.RunDocument, why string) shell.Result {
	return shell.Result{Doc: d, Names: []string{"run/" + d.ID}, Draw: func(p *shell.Painter) {
		drawRun(p, d.Run)
		drawFailures(p, d.Run)
		if why != "" {
			p.Prose("waits: %s", why)
		}
	}}
}

// drawRun draws a run without its jobs' output.
func drawRun(p *shell.Painter, r model.Run) {
	p.Line("%s  %s  %s  submitted %s", runStateCell(p, shownState(r)), r.Name, r.ID, shell.Stamp(r.SubmittedAt))
	drawOrigin(p, r)
	cols := []shell.Column{
		{Head: "JOB"}, {Head: "STATE"}, {Head: "ATTEMPT"}, {Head: "AGENT", Drop: 1}, {Head: "EPOCH", Drop: 4}, {Head: "EXIT"},
		{Head: "TOOK", Drop: 5}, {Head: "NEEDS", Drop: 3}, {Head: "REASON", Drop: 2}, {Head: "ID", Wide: true}, {Head: "LEASE", Wide: true},
		{Head: "PRIORITY", Wide: true}, {Head: "TIMEOUT", Wide: true}, {Head: "LABELS", Wide: true}, {Head: "STEPS", Wide: true},
	}
	var rows [][]shell.Cell
	shown := shownJobs(p, r.Jobs)
	for _, j := range shown {
		rows = append(rows, jobCell(p, j))
	}
	if len(shown) < len(r.Jobs) {
		p.Line("%s; add -o wide to see all", countsText(r.Counts))
	}
	if len(rows) > 0 || len(r.Jobs) == 0 {
		p.Table(cols, rows)
	}
	drawAttempts(p, shown)
	drawOutputs(p, r)
}

// drawOrigin says where a run comes from, as far as that is known.
func drawOrigin(p *shell.Painter, r model.Run) {
	var parts []string
	if took := runTook(r); took != "" {
		parts = append(parts, "took "+took)
	}
	if r.Queue != "" {
		parts = append(parts, "queue "+r.Queue)
	}
	if r.SubmittedBy != "" {
		parts = append(parts, "by "+access.Person(r.SubmittedBy))
	}
	if source := r.Source; source != "" {
		if !p.Wide {
			source = source[:min(len(source), len("sha256:")+12)]
		}
		parts = append(parts, "source "+source)
	}
	if len(parts) > 0 {
		p.Line("%s", strings.Join(parts, "  "))
	}
	if r.RerunOf != "" {
		p.Line("rerun of %s", r.RerunOf)
	}
	if r.Concurrency != nil {
		p.Line("concurrency group %s", r.Concurrency.Group)
	}
}

func jobCell(p *shell.Painter, j model.Job) []shell.Cell {
	var l model.Lease
	if n := len(j.Leases); n > 0 {
		l = j.Leases[n-1]
	}
	reason := j.Reason
	for _, other := range []string{l.Reason, l.Note} {
		if reason == "" {
			reason = other
		}
	}
	state, attempt, needs := runStateCell(p, string(j.State)), fmt.Sprintf("%d/%d", j.Attempt, j.AttemptLimit), strings.Join(j.Needs, ", ")
	if j.State == model.JobFailed && j.AllowFailure {
		state = p.Warn("failed (allowed)")
	}
	if j.ReusedFrom != "" {
		attempt = "reused"
	}
	if len(j.Needs) > 3 && !p.Wide {
		needs = fmt.Sprintf("%d jobs", len(j.Needs))
	}
	return append(append(shell.Cells(j.Name), state), shell.Cells(attempt, l.Agent, epochOf(l), exitText(l), tookText(l),
		needs, reason, j.ID, l.ID,
		strconv.Itoa(j.Priority), time.Duration(j.Timeout).String(), strings.Join(j.Labels, ", "), command(j.Steps))...)
}

func epochOf(l model.Lease) string {
	if l.Epoch == 0 {
		return ""
	}
	return fmt.Sprint(uint64(l.Epoch))
}

func exitText(l model.Lease) string {
	if l.ExitCode == nil {
		return ""
	}
	return strconv.Itoa(*l.ExitCode)
}

func tookText(l model.Lease) string {
	if l.Duration == nil {
		return ""
	}
	return shell.Span(time.Duration(*l.Duration).Milliseconds())
}

// command formats a job's command on one line.
func command(steps []model.Step) string {
	var all []string
	for _, s := range steps {
		one := strings.Join(s.Argv, " ")
		if s.Name != "" {
			one = s.Name + ": " + one
		}
		all = append(all, one)
	}
	return strings.Join(all, "; ")
}

// drawAttempts lists the attempts of each job that needed more than one. With -o wide it lists those of all jobs.
func drawAttempts(p *shell.Painter, jobs []model.Job) {
	cols := []shell.Column{
		{Head: "ATTEMPT OF"}, {Head: "NO"}, {Head: "AGENT"}, {Head: "OUTCOME"}, {Head: "EXIT", Drop: 3}, {Head: "TOOK", Drop: 4},
		{Head: "ENDED", Drop: 2}, {Head: "REASON", Drop: 1}, {Head: "LOG", Wide: true}, {Head: "EPOCH", Wide: true}, {Head: "LEASE", Wide: true},
	}
	var rows [][]shell.Cell
	for _, j := range jobs {
		if len(j.Leases) < 2 && !p.Wide {
			continue
		}
		for _, l := range j.Leases {
			outcome := string(l.Outcome)
			if outcome == "" {
				outcome = string(l.State)
			}
			reason := l.Reason
			if reason == "" {
				reason = l.Note
			}
			row := append(shell.Cells(j.Name, strconv.Itoa(l.Attempt), l.Agent), runStateCell(p, outcome))
			rows = append(rows, append(row,
				shell.Cells(exitText(l), tookText(l), shell.StampOr(l.EndedAt, ""), reason, shell.BytesText(l.LogBytes), epochOf(l), l.ID)...))
		}
	}
	if len(rows) > 0 {
		p.Line("")
		p.Table(cols, rows)
	}
}

// drawOutputs lists the outputs of attempts that succeeded, and a failed job's outputs with `when: always`.
func drawOutputs(p *shell.Painter, r model.Run) {
	var rows [][]shell.Cell
	jobs := slices.Clone(r.Jobs)
	slices.SortStableFunc(jobs, func(a, b model.Job) int { return cmp.Compare(urgency(b), urgency(a)) })
	for _, j := range jobs {
		for _, l := range j.Leases {
			for _, x := range l.Artifacts {
				always := slices.ContainsFunc(j.Outputs, func(o model.Output) bool { return o.Name == x.Name && o.When == model.Always })
				if l.Outcome == model.Succeeded || always && j.State == model.JobFailed && l.Attempt == j.Attempt {
					rows = append(rows, shell.Cells(j.Name+"/"+x.Name, x.Path, shell.BytesText(x.Size), x.Digest))
				}
			}
		}
	}
	total := len(rows)
	if total > allRowsUpTo && !p.Wide {
		rows = rows[:namedJobs]
	}
	if total > 0 {
		p.Line("")
		p.Table([]shell.Column{{Head: "ARTIFACT"}, {Head: "PATH", Drop: 1}, {Head: "SIZE"}, {Head: "DIGEST", Wide: true}}, rows)
	}
	if len(rows) < total {
		p.Line("and %d more: forgeyard run artifacts %s", total-len(rows), r.ID)
	}
}
