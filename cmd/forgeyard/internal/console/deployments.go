// This file loads what the pages about deployments show.

package console

import (
	"slices"

	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
)

func (v *visit) deployments() any { return readWith(v, v.console.api.Deployments, client.Page{}) }

// progress describes how far a node or a host has got in one phase of a deployment or a rollout.
type progress string

const (
	passed     progress = "done"
	underWay   progress = "running"
	pending    progress = "next"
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
	model.Target
	Phases []model.Phase
	Rows   []phaseRow
}

// deployment loads the data for a deployment's page, which shows a grid of nodes and phases. The
// database records phases only for the whole fleet, so the per-node results come from the receipt.
func (v *visit) deployment() any {
	page := deploymentPage{Target: readWith(v, v.console.api.Deployment, v.request.PathValue("id")).Target}
	d := page.Deployment
	if d == nil {
		return page
	}
	page.Phases = []model.Phase{model.PhasePrepare, model.PhaseCanary, model.PhaseApply, model.PhaseVerify, model.PhaseCommit, model.PhaseFinalize}
	reached := map[model.Phase]progress{}
	var last model.Phase
	for _, step := range d.Steps {
		if slices.Contains(page.Phases, step.Phase) {
			reached[step.Phase], last = passed, step.Phase
		}
	}
	switch {
	case page.State == model.Live:
	case page.State.Final() || d.Phase == model.PhaseRollback:
		reached[last] = stopped
	default:
		reached[last] = underWay
	}
	for i, n := range d.Nodes {
		row := phaseRow{Node: n.Name, Canary: i == 0}
		for _, phase := range page.Phases {
			cell := reached[phase]
			if phase == model.PhaseCanary && !row.Canary || phase == model.PhaseApply && row.Canary {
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
