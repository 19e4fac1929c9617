// This file evaluates a channel's gate, which requires a version to have run successfully in another environment first.
// It decides whether a promotion may continue, must wait, or must fail.

package outcome

import (
	"fmt"
	"strings"
	"time"

	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// GateSQL is an SQL expression whose JSON value decodes into a *Gate. The enclosing query must alias forge.promotions as p.
const GateSQL = `(forge.gate_facts(p.project, p.channel, p.action, p.version) ||
  jsonb_build_object('maintenance', ` + maintenanceSQL + `, 'undone', ` + undoneSQL + `))`

const undoneSQL = `(SELECT forge.is_undone(gc.after, p.version) FROM forge.channels gc
  WHERE (gc.project, gc.name) = (p.project, p.channel))`

// silenceLimit is how long a promotion may wait at its channel's gate for absent hosts to report.
// After that, a notification is sent. The time is measured from the rollout that the gate checks.
const silenceLimit = 10 * time.Minute

// Gate holds the facts from the database that decide whether a promotion may pass its channel's gate. A nil *Gate means that the channel has no gate.
type Gate struct {
	After          string `json:"after"` // the environment in which the version must succeed first
	Version        string `json:"version"`
	Rollback       bool   `json:"rollback"`        // whether the promotion is a rollback
	ChannelVersion string `json:"channel_version"` // the version that the promotion's channel points to now
	Facts          *Facts `json:"facts"`           // nil: the environment has been deleted
	// Promoted is true if the version has been, or is about to be, promoted to the checked environment's
	// own channel. The checked environment is the one in which the gate requires the version to run first.
	Promoted          bool `json:"promoted"`
	ChannelRolledBack bool `json:"channel_rolled_back"` // the environment's channel has rolled the version back

	Maintenance []Period `json:"maintenance"` // the environment's recent maintenance periods, oldest first
	Undone      bool     `json:"undone"`      // whether an undo has taken the version back there
}

// State is a gate's verdict on a promotion: wait, pass or fail.
type State int

// These are the values of State.
const (
	Waiting State = iota
	Open
	Shut // the promotion must fail
)

// Verdict is a gate's decision.
type Verdict struct {
	State State
	// Why is the reason for a failure. For a waiting promotion, it instead completes the phrase "waits for".
	Why string
	// Silent lists the disconnected hosts whose reports the promotion is waiting for. Overdue is true if the promotion has waited too long for them.
	Silent  []string
	Overdue bool
}

// Decide returns whether the promotion passes the gate, must wait, or fails. A nil Gate lets every promotion pass.
func (g *Gate) Decide() Verdict {
	if g == nil || g.Rollback || g.ChannelVersion == g.Version {
		return Verdict{State: Open}
	}
	say := func(state State, format string, args ...any) Verdict {
		return Verdict{State: state, Why: "the environment " + g.After + fmt.Sprintf(format, args...)}
	}
	if g.Facts == nil {
		return say(Waiting, ", which has been deleted; make it again, or cancel this promotion and change the channel's --after")
	}
	f, version := g.Facts, g.Version
	deploy := fmt.Sprintf("forgeyard env deploy %s %s", g.After, version)
	switch o := f.Outcome(); {
	case g.ChannelRolledBack:
		// Refuse a version that the environment's channel has rolled back. The environment may still be
		// serving it only because it could not roll back too.
		return Verdict{State: Shut, Why: fmt.Sprintf("the channel %s has rolled %s back", f.Follows, version)}
	case g.Undone && o.Fate != service.FateDeploying:
		return say(Shut, " has undone the migration of %s", version)
	case o.Watched && g.hiddenByMaintenance() && f.Next != nil:
		return say(Waiting, ", where maintenance kept visitors from %s; to try it again: %s", version, deploy)
	case o.Watched && g.hiddenByMaintenance():
		return say(Waiting, ", where %s must stay healthy through a watch after the maintenance", version)
	case o.Watched:
		return Verdict{State: Open}
	case o.Fate == service.FateRolledBack:
		return say(Shut, " has rolled %s back: %s", version, o.Reason)
	case o.Fate == service.FateFailed:
		return say(Shut, " has seen %s fail during its watch: %s", version, o.Reason)
	case o.Fate == service.FateSkipped:
		return say(Shut, " has skipped %s for a newer request", version)
	case o.Fate == service.FateReverted && !o.Retried:
		return say(Shut, " has reverted %s: %s", version, o.Reason)
	case o.Fate == service.FateReverted:
		return say(Waiting, ", which tries %s again after: %s", version, o.Reason)
	case o.Silent != nil:
		v := say(Waiting, ", where the end of the watch of %s has not been reported by %s (absent); bring the host back, or: forgeyard host remove %s",
			version, strings.Join(o.Silent, ", "), o.Silent[0])
		v.Silent, v.Overdue = o.Silent, f.age() >= silenceLimit
		return v
	case o.Fate == service.FateDeploying:
		return say(Waiting, ", which is deploying %s", version)
	case o.Fate == service.FateLive, !o.Settled && o.Fate == service.FateSuperseded:
		return say(Waiting, ", where %s must stay healthy through its watch", version)
	case o.Fate == service.FateLagging:
		return say(Waiting, ", where %s is decided, but %s", version, o.Reason)
	case f.Stopped:
		return say(Waiting, ", which is stopped; to start it: %s", deploy)
	case f.lostDecision():
		return say(Waiting, ", where a restore of the database has lost what became of %s; to try it again: %s", version, deploy)
	case f.Follows == "":
		return say(Waiting, ", which has not got %s; to deploy it: %s", version, deploy)
	case g.Promoted:
		return say(Waiting, ", which has not got %s from the channel %s yet; see: forgeyard env status %s", version, f.Follows, g.After)
	}
	project, channel, _ := strings.Cut(f.Follows, "/")
	return say(Waiting, ", which has not got %s. It follows the channel %s, so a tag must be promoted there too: forgeyard release promote %s %[1]s --to %[4]s",
		version, f.Follows, project, channel)
}
