// This file says in a few lines what a command has changed, with its result last. The details are for -o wide, env status and env receipt.

package servicecmd

import (
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// brief returns a result that is drawn by draw, except in the wide format.
func brief(full shell.Result, draw func(*shell.Painter)) shell.Result {
	wide := full.Draw
	full.Draw = func(p *shell.Painter) {
		if p.Wide {
			wide(p)
		} else {
			draw(p)
		}
	}
	return full
}

func drawFacts(p *shell.Painter, facts [][2]string) {
	for _, f := range facts {
		if f[1] != "" {
			p.Prose("%s: %s", f[0], f[1])
		}
	}
}

// rolloutOutcome is the result of a command that has requested a rollout. If an error follows, that gives the cause and comes last.
func rolloutOutcome(r model.Rollout, errorFollows bool) shell.Result {
	return brief(rolloutResult(r), func(p *shell.Painter) {
		facts := effectsOf(p.Names, r)
		if errorFollows {
			facts = nil
			drawRolloutHeadline(p, r)
		} else {
			facts = append(facts, [2]string{"reason", p.Names.Prose(r.Environment, r.Reason)},
				[2]string{"snapshot", r.Snapshot}, [2]string{"variables", strings.Join(r.Variables, ", ")})
		}
		if !r.State.Final() {
			facts = append(facts, [2]string{"to follow it", "forgeyard env status " + r.Environment + " --watch"})
		}
		if receipt := r.Receipt; receipt != nil {
			facts = append(facts, [2]string{"warning", receipt.Warning})
			for _, h := range receipt.Hosts {
				if h.Outcome == "absent" {
					facts = append(facts, [2]string{"absent", h.Name})
				} else if r.State != model.Live && !strings.Contains(r.Reason, h.Detail) {
					facts = append(facts, [2]string{h.Name, h.Detail})
				}
			}
			drawLastLines(p, receipt.Log)
		}
		drawFacts(p, facts)
		if !errorFollows {
			drawRolloutHeadline(p, r)
		}
	})
}

// environmentOutcome is the result of a command that has changed an environment without a rollout. The sentence says what it has done.
func environmentOutcome(e model.Environment, sentence string) shell.Result {
	return brief(environmentResult(e), func(p *shell.Painter) {
		if outage := e.Outage(); outage != nil {
			p.Prose("warning: %s is %s: %s; %s", e.Name, string(e.HealthState()), outage.Detail, outage.Fix)
		}
		drawFacts(p, append(accessFacts(e), [2]string{"next", nextStep(e)}))
		p.Prose("%s", sentence)
	})
}
