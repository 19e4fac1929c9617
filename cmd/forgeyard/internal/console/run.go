// This file loads what the pages about runs show: the list, and one run with its jobs, their times and one log.

package console

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/console/jobgraph"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	source "github.com/forgeyard/forgeyard/roles/source/model"
)

func (v *visit) runs() any {
	filter := client.RunFilter{State: model.RunState(v.query("state")), Queue: v.query("queue"), Page: v.page()}
	if name := strings.TrimSpace(v.query("name")); name != "" {
		filter.Name = "*" + name + "*"
	}
	return readWith(v, v.console.api.Runs, filter)
}

const (
	jobsListed    = 50
	outputsListed = 100
	failedListed  = 5
)

type runPage struct {
	model.Run
	Took     time.Duration
	Failed   []*model.Job // the failed jobs, up to failedListed
	Graph    jobgraph.Graph
	Boxes    []jobBox // the graph's boxes with their labels
	Rows     []jobRow
	Matching int // jobs that pass the table's filter
	Skipped  int // the number of matching jobs before Rows
	Page     int // the table's page number, from 0
	Tallies  []tally
	Waits    map[string]string // why a job waits, by name
	Outputs  []model.Artifact  // the run's outputs, with those of Job first

	Build *source.Build // the build that the run belongs to, if any

	Job     *model.Job   // the job whose log is shown
	Attempt *model.Lease // nil before the job's first attempt
	Log     logView
}

type tally struct {
	State string
	Jobs  int
}

type jobRow struct {
	*model.Job
	Took time.Duration
	Bars []bar
}

// bar is one attempt on the run's timeline. Its position and width are percentages.
type bar struct{ X, Width, Class string }

func (v *visit) run() any {
	page := v.runOf(v.request.PathValue("id"))
	v.title, page.Build = page.Name, v.buildOf(page.ID)
	return struct{ Run runPage }{page}
}

// attention returns the job states in the order in which a developer wants to see them, most urgent first.
func attention() []model.JobState {
	return []model.JobState{
		model.JobFailed, model.JobLeased, model.JobBackoff, model.JobQueued, model.JobCancelled, model.JobBlocked, model.JobSkipped, model.JobSucceeded,
	}
}

func byAttention(a, b *model.Job) int {
	order := cmp.Compare(slices.Index(attention(), a.State), slices.Index(attention(), b.State))
	switch {
	case a.FailsRun() == b.FailsRun():
		return order
	case a.FailsRun(): // A job that fails the run sorts before one that is allowed to fail.
		return -1
	}
	return 1
}

func (v *visit) runOf(id string) runPage {
	page := runPage{Run: readWith(v, v.console.api.Run, id).Run, Waits: map[string]string{}}
	if len(page.Jobs) == 0 {
		return page
	}
	now, end := v.console.cfg.Now(), page.SubmittedAt
	var jobs []*model.Job
	for i := range page.Jobs {
		j := &page.Jobs[i]
		jobs = append(jobs, j)
		if cmp.Or(j.FinishedAt, &now).After(end) {
			end = *cmp.Or(j.FinishedAt, &now)
		}
	}
	page.Took = end.Sub(page.SubmittedAt)
	sorted := slices.SortedStableFunc(slices.Values(jobs), byAttention)
	page.list(sorted, v.query("jobs"), v.query("state"), number(v.query("page")), now)
	page.choose(v, sorted)
	page.Graph = jobgraph.Draw(jobs, page.Job)
	for _, b := range page.Graph.Boxes {
		page.Boxes = append(page.Boxes, label(b, page.Job, now))
	}
	if page.State == model.RunRunning {
		for _, j := range readWith(v, v.console.api.WhyRun, id).Jobs {
			if len(j.Reasons) > 0 {
				page.Waits[j.Job] = j.Reasons[0].Message
			}
		}
	}
	for _, o := range readWith(v, v.console.api.Outputs, id).Artifacts {
		if o.Job == page.Job.Name {
			page.Outputs = slices.Insert(page.Outputs, 0, o)
		} else if len(page.Outputs) < outputsListed {
			page.Outputs = append(page.Outputs, o)
		}
	}
	if page.Attempt != nil {
		page.Log = v.log(page.ID, page.Job, page.Attempt)
	}
	return page
}

// choose selects the job and attempt that the URL names. By default it selects the newest attempt of the most urgent job.
func (p *runPage) choose(v *visit, sorted []*model.Job) {
	asked := v.query("job")
	i := slices.IndexFunc(sorted, func(j *model.Job) bool { return j.Name == asked })
	if i < 0 && !sorted[0].FailsRun() { // Prefer a job that was neither skipped nor reused.
		p.Job = sorted[max(0, slices.IndexFunc(sorted, func(j *model.Job) bool { return j.ReusedFrom == "" && j.State != model.JobSkipped }))]
	} else {
		p.Job = sorted[max(0, i)]
	}
	if i < 0 && asked != "" {
		v.note(access.ErrNotFound.Because("the run has no job named %.140q", asked))
	}
	for i := range p.Job.Leases {
		if p.Attempt = &p.Job.Leases[i]; p.Attempt.Attempt == number(v.query("attempt")) {
			break
		}
	}
}

// list fills in the job counts, the failed jobs and one page of the job table.
func (p *runPage) list(sorted []*model.Job, name, state string, page int, now time.Time) {
	p.Page = min(page, (len(sorted)-1)/jobsListed)
	p.Skipped = p.Page * jobsListed
	for _, j := range sorted {
		if n := len(p.Tallies); n == 0 || p.Tallies[n-1].State != jobState(j.State) {
			p.Tallies = append(p.Tallies, tally{State: jobState(j.State)})
		}
		p.Tallies[len(p.Tallies)-1].Jobs++
		if j.State == model.JobFailed && len(p.Failed) < failedListed {
			p.Failed = append(p.Failed, j)
		}
		if state != "" && state != jobState(j.State) || !strings.Contains(strings.ToLower(j.Name), strings.ToLower(name)) {
			continue
		}
		if p.Matching++; p.Matching > p.Skipped && len(p.Rows) < jobsListed {
			p.Rows = append(p.Rows, p.row(j, now))
		}
	}
}

func (p *runPage) row(j *model.Job, now time.Time) jobRow {
	const narrowest = 0.8 // the minimum width of a bar, in percent
	share := func(d time.Duration) float64 { return 100 * max(0, d.Seconds()) / max(p.Took.Seconds(), 0.001) }
	row := jobRow{Job: j}
	if j.ReusedFrom != "" { // The job's attempt belongs to an earlier run.
		return row
	}
	for _, l := range j.Leases {
		row.Took = attemptTime(l, now)
		x := min(share(l.LeasedAt.Sub(p.SubmittedAt)), 100-narrowest)
		width := min(max(share(row.Took), narrowest), 100-x)
		row.Bars = append(row.Bars, bar{fmt.Sprintf("%.1f%%", x), fmt.Sprintf("%.1f%%", width), tone(attemptState(l))})
	}
	return row
}

type jobBox struct {
	box
	Jobs []*model.Job
}

// label returns a graph box with its labels. A box with several jobs gets the colour of the worst one.
func label(place jobgraph.Box, selected *model.Job, now time.Time) jobBox {
	b := jobBox{box{X: place.X, Y: place.Y, Width: place.Width}, place.Jobs}
	worst := slices.MinFunc(b.Jobs, byAttention)
	b.Class, b.Title, b.Line, b.Note, b.Link = tone(string(worst.State)), clip(worst.Name, 17), describeJob(worst, now), worst.Name, worst.Name
	if worst.State == model.JobFailed && worst.AllowFailure {
		b.Class = "warn"
	}
	if worst == selected {
		b.Class += " selected"
	}
	if len(b.Jobs) > 1 {
		same := 0
		for _, j := range b.Jobs {
			if j.State == worst.State {
				same++
			}
		}
		b.Title, b.Line = fmt.Sprintf("%d jobs", len(b.Jobs)), fmt.Sprintf("%d %s", same, jobState(worst.State))
		b.Note = b.Jobs[0].Name + " to " + b.Jobs[len(b.Jobs)-1].Name
	}
	return b
}

func describeJob(j *model.Job, now time.Time) string {
	switch {
	case j.State == model.JobFailed && j.AllowFailure:
		return "failed, allowed"
	case j.ReusedFrom != "":
		return jobState(j.State) + " earlier"
	case len(j.Leases) == 0:
		return jobState(j.State)
	}
	return jobState(j.State) + ", " + duration(attemptTime(j.Leases[len(j.Leases)-1], now))
}

func attemptTime(l model.Lease, now time.Time) time.Duration {
	return max(0, cmp.Or(l.EndedAt, &now).Sub(l.LeasedAt))
}

func attemptState(l model.Lease) string {
	if l.State == model.LeaseActive {
		return "running"
	}
	return cmp.Or(string(l.Outcome), string(l.State))
}

func (v *visit) agents() any { return read(v, v.console.api.Agents).Agents }

func (v *visit) agent() any {
	v.title = "Agent " + v.request.PathValue("id")
	return readWith(v, v.console.api.Agent, v.request.PathValue("id")).AgentInfo
}

func (v *visit) queues() any { return read(v, v.console.api.Queues) }
