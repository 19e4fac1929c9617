// This file says on the home page what each machine of a larger fleet does, and whether it may fail now.

package console

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
)

const (
	fewestMachines = 3                // fewer cannot lose one, so the home page does not list them
	lossAge        = 15 * time.Second // how old predictions may be before a visit asks for new ones
)

type machineCard struct {
	health.MemberRow
	Shared  bool     // whether all daemons share this machine, so that the card is about a process
	Primary bool     // whether it has PostgreSQL's primary
	Verdict string   // whether it may fail now
	Tone    string   // the colour of Verdict
	Reasons []string // what its loss would stop
}

// lossCache shares the predictions of each machine's loss among the console's users, who all have cluster.read. A
// prediction asks every machine, so no page waits for one.
type lossCache struct {
	mu      sync.Mutex
	losses  map[string]diagnosis.WhatIf // by the member's name
	state   string                      // the members' states for which the predictions were made
	made    time.Time
	running bool
}

// losses returns the predictions, or nil while there are none for the present state of the members.
func (v *visit) losses() map[string]diagnosis.WhatIf {
	c, cache, members := v.console, &v.console.losses, v.status.Members
	var state string
	for _, m := range members {
		state += fmt.Sprintln(m.Node, m.State, m.Health)
	}
	cache.mu.Lock()
	age, losses := c.cfg.Now().Sub(cache.made), cache.losses
	if cache.state != state || age > 4*lossAge {
		losses = nil
	}
	begins := (losses == nil || age > lossAge) && !cache.running
	cache.running = cache.running || begins
	cache.mu.Unlock()
	if !begins {
		return losses
	}
	c.cfg.Go(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(v.request.Context()), 2*lossAge)
		defer cancel()
		fresh := map[string]diagnosis.WhatIf{}
		defer func() { // This also runs after a panic, which Config.Go logs.
			cache.mu.Lock()
			defer cache.mu.Unlock()
			cache.losses, cache.state, cache.made, cache.running = fresh, state, c.cfg.Now(), false
		}()
		for _, m := range members {
			if w, err := c.api.WhatIf(ctx, []string{m.Node.String()}); err == nil { // Otherwise the card says so.
				fresh[m.Name] = w
			}
		}
	})
	return losses
}

func (v *visit) machines() (cards []machineCard) {
	if len(v.status.Members) < fewestMachines {
		return nil
	}
	losses, me := v.losses(), v.caller()
	for _, m := range v.status.Members {
		card := machineCard{MemberRow: m, Verdict: "checking whether it may fail", Tone: "idle"}
		if losses != nil {
			card.judge(losses[m.Name], func(environment string) bool { return me.MayOn(access.EnvRead, environment) })
		}
		cards = append(cards, card)
	}
	return cards
}

// judge fills in what the machine's loss would do. It names only the environments that the visitor may read.
func (c *machineCard) judge(w diagnosis.WhatIf, mayRead func(environment string) bool) {
	c.Verdict, c.Tone = "cannot tell whether it may fail", "idle"
	e := w.Effects
	if e == nil {
		return
	}
	c.Shared = e.OneMachine
	c.Primary = e.Replication != nil && e.Replication.LosesPrimary
	if !w.Allowed {
		c.Reasons = append(c.Reasons, w.Reason)
	}
	stops := func(name string, effect diagnosis.Effect) {
		if effect.Impact == diagnosis.ImpactDown {
			c.Reasons = append(c.Reasons, name+" would be down: "+effect.Reason)
		}
	}
	stops("PostgreSQL", e.PostgreSQL)
	stops("The artifact store", e.Store)
	for _, environment := range e.Environments {
		if mayRead(environment.Name) {
			stops(environment.Name, environment.Effect)
		} else {
			stops("An environment", diagnosis.Effect{Impact: environment.Impact, Reason: "you may not read it"})
		}
	}
	switch {
	case c.Health == health.MemberUnreachable:
		c.Verdict, c.Tone, c.Reasons = "does not answer", "bad", nil
	case len(c.Reasons) > 0:
		c.Verdict, c.Tone = "must not fail now", "warn"
	case e.Unexamined == "" && e.PostgreSQL.Impact != diagnosis.ImpactUnknown &&
		e.Store.Impact != diagnosis.ImpactUnknown:
		c.Verdict, c.Tone = "may fail now", "good"
	default:
		c.Reasons = doubts(*e)
	}
}

// doubts says why a prediction is incomplete.
func doubts(e diagnosis.Effects) (reasons []string) {
	if e.Unexamined != "" { // That text may name an environment which the visitor may not read.
		reasons = append(reasons, "The environments cannot be examined now.")
	}
	if e.PostgreSQL.Impact == diagnosis.ImpactUnknown {
		reasons = append(reasons, "PostgreSQL: "+e.PostgreSQL.Reason)
	}
	if e.Store.Impact == diagnosis.ImpactUnknown {
		reasons = append(reasons, "The artifact store: "+e.Store.Reason)
	}
	return reasons
}
