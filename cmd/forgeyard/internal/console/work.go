// What the pages about runs, releases and deployments show.

package console

import (
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/deploy"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/runner"
)

func (v *visit) runs() any {
	filter := client.RunFilter{State: runner.RunState(v.query("state")), Page: v.page()}
	return struct {
		runner.RunListDocument
		State string
	}{readWith(v, v.console.api.Runs, filter), v.query("state")}
}

// logTail is how much of a log a page shows, in bytes.
const logTail = 64 << 10

// terminalCodes are the colour and cursor codes of a log.
var terminalCodes = regexp.MustCompile(`\x1b\[[0-9;?]*[ -/]*[@-~]`)

type runPage struct {
	Run   runner.Run
	Graph jobGraph
	Job   *runner.Job // whose log is shown
	Log   string
	Cut   bool // the log's beginning is left out
}

func (v *visit) run() any { return v.runOf(v.request.PathValue("id")) }

func (v *visit) runOf(id string) runPage {
	page := runPage{Run: readWith(v, v.console.api.Run, id).Run}
	jobs := page.Run.Jobs
	if len(jobs) == 0 {
		return page
	}
	page.Job = &jobs[chooseJob(jobs, v.query("job"))]
	page.Graph = drawJobs(jobs, page.Job.Name)
	if n := len(page.Job.Leases); n > 0 {
		attempt := page.Job.Leases[n-1]
		log, offset := attempt.OutputTail, max(0, attempt.LogBytes-logTail)
		if attempt.LogBytes > 0 {
			log = string(readWith(v, v.console.api.ReadLog, client.Log{Run: id, Job: page.Job.Name, Attempt: attempt.Attempt, Offset: offset}))
		}
		page.Log, page.Cut = strings.ToValidUTF8(terminalCodes.ReplaceAllString(log, ""), "\uFFFD"), offset > 0
	}
	return page
}

// chooseJob returns the job that was asked for, else the first that failed or runs, else the first.
func chooseJob(jobs []runner.Job, asked string) int {
	if i := slices.IndexFunc(jobs, func(j runner.Job) bool { return j.Name == asked }); i >= 0 {
		return i
	}
	return max(0, slices.IndexFunc(jobs, func(j runner.Job) bool { return j.State == runner.JobFailed || j.State == runner.JobLeased }))
}

func (v *visit) releases() any {
	page := struct {
		Channels []model.Channel
		InFlight []model.Promotion
		Releases []model.Release
		History  model.History
	}{Channels: readWith(v, v.console.api.Channels, "").Channels}
	if len(v.problems) > 0 {
		return page
	}
	page.Releases = read(v, func(ctx context.Context) (model.ReleaseList, error) {
		return v.console.api.Releases(ctx, "", client.Page{Limit: 20})
	}).Releases
	for _, c := range page.Channels {
		if c.InFlight != "" {
			page.InFlight = append(page.InFlight, readWith(v, v.console.api.Promotion, c.InFlight))
		}
		if c.Project+"/"+c.Name == v.query("channel") || len(page.Channels) == 1 {
			page.History = read(v, func(ctx context.Context) (model.History, error) {
				return v.console.api.Channel(ctx, c.Project, c.Name, client.Page{})
			})
		}
	}
	return page
}

func (v *visit) deployments() any { return readWith(v, v.console.api.Deployments, client.Page{}) }

// progress is how far a node came in a phase.
type progress string

const (
	passed     progress = "done"
	underWay   progress = "running"
	stopped    progress = "failed"
	notReached progress = ""
)

type phaseRow struct {
	Node    string
	Canary  bool
	Cells   []progress
	Outcome string
}

type deploymentPage struct {
	deploy.Target
	Phases []deploy.Phase
	Rows   []phaseRow
}

// deployment lays a deployment out as nodes by phases. Phases are stored for the whole fleet; a node's own fate is its
// outcome in the receipt.
func (v *visit) deployment() any {
	page := deploymentPage{Target: readWith(v, v.console.api.Deployment, v.request.PathValue("id")).Target}
	d := page.Deployment
	if d == nil {
		return page
	}
	page.Phases = []deploy.Phase{deploy.PhasePrepare, deploy.PhaseCanary, deploy.PhaseApply, deploy.PhaseVerify, deploy.PhaseCommit, deploy.PhaseFinalize}
	reached := map[deploy.Phase]progress{}
	var last deploy.Phase
	for _, step := range d.Steps {
		if slices.Contains(page.Phases, step.Phase) {
			reached[step.Phase], last = passed, step.Phase
		}
	}
	switch {
	case page.State == deploy.Live:
	case page.State.Final() || d.Phase == deploy.PhaseRollback:
		reached[last] = stopped
	default:
		reached[last] = underWay
	}
	for i, n := range d.Nodes {
		row := phaseRow{Node: n.Name, Canary: i == 0}
		for _, phase := range page.Phases {
			cell := reached[phase]
			if phase == deploy.PhaseCanary && !row.Canary || phase == deploy.PhaseApply && row.Canary {
				cell = notReached
			}
			row.Cells = append(row.Cells, cell)
		}
		if page.Receipt != nil {
			row.Outcome = string(page.Receipt.NodeOutcomes[n.Node])
		}
		page.Rows = append(page.Rows, row)
	}
	return page
}
