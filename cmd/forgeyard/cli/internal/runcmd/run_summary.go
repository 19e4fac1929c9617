// This file summarizes a run: its most relevant jobs, its failures, and their last lines.

package runcmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/transport/shellword"
)

// These constants limit the summary. -o wide, -o json and `run logs` show everything.
const (
	allRowsUpTo = 30 // Up to this many jobs or outputs are listed in full.
	maxRows     = 15 // the number of rows shown if there are more than allRowsUpTo
	maxTail     = 3  // jobs whose output is shown
	tailLines   = 20
	namedJobs   = 5
)

// urgency orders jobs by how much they need a person's attention; the lowest need it most.
func urgency(j model.Job) int {
	if j.State == model.JobFailed && j.AllowFailure {
		return 1
	}
	return slices.Index([]model.JobState{model.JobFailed, "", model.JobLeased, model.JobBackoff, model.JobCancelled}, j.State)
}

// shownJobs selects the jobs to list. For a small run, that is all of them. For a large run, it is only the failed, running and cancelled ones.
func shownJobs(p *shell.Painter, jobs []model.Job) []model.Job {
	if p.Wide || len(jobs) <= allRowsUpTo {
		return jobs
	}
	shown := slices.DeleteFunc(slices.Clone(jobs), func(j model.Job) bool { return urgency(j) < 0 })
	slices.SortStableFunc(shown, func(a, b model.Job) int { return cmp.Compare(urgency(a), urgency(b)) })
	return shown[:min(len(shown), maxRows)]
}

// countsText formats a run's job counts, for example "500 jobs: 497 succeeded, 2 failed, 1 skipped".
func countsText(c model.Counts) string {
	var parts []string
	for _, n := range []struct {
		count int
		state string
	}{
		{c.Succeeded, "succeeded"}, {c.Failed - c.AllowedFailures, "failed"}, {c.AllowedFailures, "failed (allowed)"}, {c.Leased, "running"},
		{c.Blocked + c.Queued + c.Backoff, "waiting"}, {c.Cancelled, "cancelled"}, {c.Skipped, "skipped"},
	} {
		if n.count > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", n.count, n.state))
		}
	}
	return fmt.Sprintf("%d jobs: %s", c.Total(), strings.Join(parts, ", "))
}

// failedText names the jobs that failed the run; "" if none did.
func failedText(jobs []model.Job) string {
	var names []string
	for _, j := range jobs {
		if j.FailsRun() {
			names = append(names, j.Name)
		}
	}
	return strings.Join(names[:min(len(names), namedJobs)], ", ") + shell.More(len(names)-namedJobs)
}

// runTook is the time from a run's submission to its end; "" while it has not ended.
func runTook(r model.Run) string {
	if r.FinishedAt == nil {
		return ""
	}
	return shell.Span(max(time.Millisecond, r.FinishedAt.Sub(r.SubmittedAt)).Milliseconds())
}

// rerunHint is the command that repeats a run's failed jobs.
func rerunHint(r model.Run) string {
	if strings.HasPrefix(r.SubmittedBy, "repository:") {
		return "forgeyard build rerun " + r.Name + " --failed"
	}
	return "forgeyard run rerun " + r.ID + " --failed"
}

func drawFailures(p *shell.Painter, r model.Run) {
	drawTails(p, r.Jobs, r.ID)
	if r.State == model.RunFailed && len(r.Jobs) > 1 {
		p.Line("")
		p.Line("to repeat what failed: %s", rerunHint(r))
	}
}

// drawTails prints the last output of the jobs that failed the run, or of the run's only job.
func drawTails(p *shell.Painter, jobs []model.Job, run string) {
	shown := 0
	for _, j := range jobs {
		n := len(j.Leases)
		if (!j.FailsRun() && len(jobs) > 1) || n == 0 || j.Leases[n-1].OutputTail == "" {
			continue
		}
		p.Line("")
		if shown++; shown > maxTail {
			p.Line("more jobs failed; the end of one's log: forgeyard run logs %s %s --tail %d",
				run, shellword.Argument(j.Name), tailLines)
			return
		}
		drawTail(p, j.Name, strings.Split(strings.TrimRight(j.Leases[n-1].OutputTail, "\r\n"), "\n"), run)
	}
}

func drawTail(p *shell.Painter, job string, lines []string, run string) {
	if left := len(lines) - tailLines; left > 0 {
		lines = lines[left:]
		p.Line("last output of %s; all of it: forgeyard run logs %s %s", job, run, shellword.Argument(job))
	} else {
		p.Line("last output of %s:", job)
	}
	for _, l := range lines {
		l = strings.TrimRight(l, "\r")
		l = l[strings.LastIndexByte(l, '\r')+1:] // Keep only the last state of a progress bar.
		p.WriteString(strings.TrimRight("  "+sanitizeLog(l, p.Colour), " ") + "\n")
	}
}
