// What the pages about environments show.

package console

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/console/joblog"
	"github.com/forgeyard/forgeyard/roles/client"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (v *visit) environmentsOf(project string, wanted func(model.Environment) bool) []model.Environment {
	return slices.DeleteFunc(readAllowed(v, v.console.api.Environments).Environments, func(e model.Environment) bool {
		return e.Settings.Project() != project || !wanted(e)
	})
}

func (v *visit) environments() any {
	return struct {
		Environments []model.Environment
		Hosts        []model.Host
	}{read(v, v.console.api.Environments).Environments, readAllowed(v, v.console.api.Hosts).Hosts}
}

// environmentState is an environment in one word. A rollout in flight comes first, then one that has failed, then trouble on a host.
func environmentState(e model.Environment) string {
	switch {
	case e.Latest != nil && !e.Latest.State.Final(), e.Live != nil && !e.Live.State.Final():
		return "rolling"
	case e.Latest != nil && e.Latest.AbortedBy == "" && (e.Latest.State == model.Reverted || e.Latest.State == model.Failed):
		return "reverted"
	case e.Behind != "" && e.Live != nil && e.Live.Action == model.Rollback:
		return "rolled back"
	case e.Behind != "" && (e.Live == nil || e.Live.Action != model.Stop):
		return "behind"
	case e.Live == nil || e.Live.Action == model.Stop:
		return "stopped"
	case slices.ContainsFunc(e.Hosts, func(h model.HostStatus) bool { return hostState(h) != "healthy" }):
		return "degraded"
	}
	return "live"
}

func hostState(h model.HostStatus) string {
	switch {
	case !h.Present:
		return "away"
	case h.Version == "":
		return "stopped"
	case !h.Healthy:
		return "unhealthy"
	case !h.Current:
		return "differs"
	}
	return "healthy"
}

type environmentPage struct {
	model.Environment
	Rollout  *model.Rollout // the one that was asked for, else the latest
	Steps    []model.Step
	Rows     []hostRow
	History  model.RolloutList
	Releases []release.Release
	Output   []model.HostLog
	commandsPart
}

// StateOf is a rollout's state. The stored one stays "live" after a later rollout has taken its place.
func (p environmentPage) StateOf(r model.Rollout) string {
	if r.State == model.Live && p.Live != nil && p.Live.RequestedAt.After(r.RequestedAt) {
		return "replaced"
	}
	return string(r.State)
}

type hostRow struct {
	Name, Outcome, Detail string
	Cells                 []progress
}

func (v *visit) environment() any {
	api := v.console.api
	v.title = v.request.PathValue("project") + "/" + v.request.PathValue("name")
	page := environmentPage{Environment: readWith(v, api.Environment, v.title)}
	if page.Name == "" {
		return page
	}
	page.History = read(v, func(ctx context.Context) (model.RolloutList, error) { return api.Rollouts(ctx, page.Name, v.page()) })
	page.Releases = readAllowed(v, func(ctx context.Context) (release.ReleaseList, error) {
		return api.Releases(ctx, page.Settings.Project(), client.Page{Limit: 30})
	}).Releases
	if id := cmp.Or(v.query("rollout"), cmp.Or(page.Latest, page.Live, &model.Rollout{}).ID); id != "" {
		if r := readWith(v, api.Rollout, id); r.Environment == page.Name {
			if page.Rollout = &r; r.Action != model.Rollback && r.Action != model.Stop { // those are decided without steps
				page.Steps = model.Steps()[1:]
			}
			page.Rows = hostRows(r, page.Steps)
		}
	}
	page.commandsPart = v.commands(page.Name)
	if host := v.query("output"); host != "" {
		page.Output = read(v, func(ctx context.Context) (model.Logs, error) { return api.ServiceLogs(ctx, page.Name, host, 200) }).Hosts
		for i, o := range page.Output {
			page.Output[i].Text = joblog.Plain(o.Text)
		}
	}
	return page
}

// hostRows lays a rollout out as hosts by steps. Hosts report only about the latest rollout; of an older one the receipt remains.
func hostRows(r model.Rollout, steps []model.Step) (rows []hostRow) {
	hosts, outcomes := slices.Clone(r.Hosts), map[string]model.HostOutcome{}
	for _, o := range cmp.Or(r.Receipt, &model.Receipt{}).Hosts {
		if outcomes[o.Name] = o; len(r.Hosts) == 0 {
			hosts = append(hosts, model.HostStatus{Name: o.Name})
		}
	}
	for _, h := range hosts {
		o := outcomes[h.Name]
		row := hostRow{Name: h.Name, Outcome: o.Outcome, Detail: cmp.Or(o.Detail, h.Failure)}
		if row.Outcome == "" && slices.Contains(r.Absent, h.Name) {
			row.Outcome = "absent"
		}
		next := notReached
		if h.Failure != "" || o.Outcome == string(model.Reverted) && o.Detail != "" {
			next = stopped
		} else if r.State == model.Running && r.Phase != model.Revert && row.Outcome == "" {
			next = pending
		}
		for _, step := range steps {
			if r.Reached(h).Reaches(step) || o.Outcome == string(model.Committed) {
				row.Cells = append(row.Cells, passed)
			} else {
				row.Cells, next = append(row.Cells, next), notReached
			}
		}
		rows = append(rows, row)
	}
	return rows
}

// fate is how a version has fared, in words.
func fate(f model.Fate) string {
	if f == model.FateNone {
		return "not deployed"
	}
	return strings.ReplaceAll(string(f), "_", " ")
}
