// This file decides when a change made with `env var` is stored, and when it is undone.

package plan

import (
	"maps"
	"slices"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// variableUpdate returns the update of the environment's variables to store when rollout r goes live, or nil if
// there is none. A rollback that keeps the release version undoes the last change of variables. A rollback to
// another version leaves the stored variables unchanged, on the assumption that the release caused the problem.
func (p *Planner) variableUpdate(r *record.Rollout) *record.VariableUpdate {
	if change := r.VariableChange; change != nil {
		return &record.VariableUpdate{Variables: change.After, Accept: change.Proposals, By: r.RequestedBy}
	}
	undone := p.Served
	if r.Action != model.Rollback || undone == nil || undone.Revision.Version != r.Revision.Version {
		return nil
	}
	if change := undone.VariableChange; change != nil && r.RequestedBy == record.ByWatch {
		return &record.VariableUpdate{Variables: p.Variables.Patched(change.After, change.Before), Withdraw: change.Proposals, By: r.RequestedBy}
	}
	if maps.Equal(undone.Overlay.Variables, r.Overlay.Variables) {
		return nil
	}
	return &record.VariableUpdate{Variables: p.Variables.Patched(undone.Overlay.Variables, r.Overlay.Variables)}
}

// yieldsToDeployment reports whether r changes variables while a rollout with the action Deploy is
// queued. The queued rollout still has the old variables, so it would silently undo r's change.
func (p *Planner) yieldsToDeployment(r *record.Rollout) bool {
	deploys := func(w record.Rollout) bool { return w.Action == model.Deploy && w.State == model.Waiting }
	return r.VariableChange != nil && slices.ContainsFunc(p.Waiting, deploys)
}

// hasStaleVariables reports whether r is a Deploy rollout with outdated variables. This happens if the
// variables were changed just as r was requested.
func (p *Planner) hasStaleVariables(r *record.Rollout) bool {
	return r.Action == model.Deploy && !maps.Equal(r.Overlay.Variables, p.Variables)
}
