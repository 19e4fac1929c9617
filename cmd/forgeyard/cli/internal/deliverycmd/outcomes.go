// This file shows the outcome of a version in each environment, for the output of builds and promotions.

package deliverycmd

import (
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/source/model"
)

var errNotLive = &access.Fault{Code: "FY-SRC-030", Message: "the build's release is not live"}

func drawOutcomes(p *shell.Painter, outcomes []service.Outcome) {
	var rows [][]shell.Cell
	for _, o := range outcomes {
		text := strings.ReplaceAll(string(o.Fate), "_", " ")
		state := shell.Plain(text)
		switch {
		case o.Fate.Bad():
			state = p.Bad(text)
		case o.Fate == service.FateLive:
			state = p.Good(text)
		case o.Fate == service.FateNone:
			state = shell.Plain("not deployed")
		}
		rows = append(rows, []shell.Cell{shell.Plain(o.Environment), state, shell.Plain(o.Rollout)})
	}
	if rows == nil {
		return
	}
	p.Line("")
	p.Table([]shell.Column{{Head: "ENVIRONMENT"}, {Head: "OUTCOME"}, {Head: "ROLLOUT", Drop: 1}}, rows)
	for _, o := range outcomes {
		if o.Reason != "" && o.Fate != service.FateSuperseded {
			p.Prose("%s: %s", o.Environment, o.Reason)
		}
	}
}

func outcomesOf(b model.Build) (all []service.Outcome) {
	for _, r := range b.Rollouts {
		all = append(all, r.Outcome)
	}
	return all
}

func failedRollout(r model.Rollout) bool { return r.Fate.Bad() && !r.Retried }

// rolloutToCome returns an expected or unfinished rollout of the build's releases, for the --live flag
// to wait on. It returns false if there is none, or if any of the build's rollouts has failed.
func rolloutToCome(b model.Build) (model.Rollout, bool) {
	i := slices.IndexFunc(b.Rollouts, func(r model.Rollout) bool { return r.Expected || r.Retried || r.Fate == service.FateDeploying })
	if i < 0 || slices.ContainsFunc(b.Rollouts, failedRollout) {
		return model.Rollout{}, false
	}
	return b.Rollouts[i], true
}

// requireLive returns an error unless the build's release is, or has been, live in every target environment.
func requireLive(b model.Build) error {
	if len(b.Rollouts) == 0 {
		return errNotLive.Because("build %s has no release on a channel that an environment follows", buildName(b)).
			Hinted("see the build's warnings, and run: forgeyard env list")
	}
	i := slices.IndexFunc(b.Rollouts, failedRollout)
	if i < 0 {
		i = slices.IndexFunc(b.Rollouts, func(r model.Rollout) bool { return r.Fate != service.FateLive && r.Fate != service.FateSuperseded })
	}
	if i < 0 {
		return nil
	}
	r := b.Rollouts[i]
	return errNotLive.Because("%s is not live in the environment %s", r.Version, r.Environment).Hinted("see: forgeyard env status %s", r.Environment)
}
