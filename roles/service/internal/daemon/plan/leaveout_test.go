// Which silent hosts a running rollout leaves out.

package plan

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestWhichSilentHostsAreLeftOut(t *testing.T) {
	for name, c := range map[string]struct {
		phase             model.Phase
		applying, allowed int
		silent            []int
		newCoordinator    bool
		want              string
	}{
		"before anything runs":    {phase: model.Stage, allowed: 1, silent: []int{0}, want: "web1"},
		"none may be absent":      {phase: model.Stage, silent: []int{0}},
		"one too many":            {phase: model.Prepare, allowed: 1, silent: []int{1, 2}},
		"all of them":             {phase: model.Stage, allowed: 3, silent: []int{0, 1, 2}},
		"just after a failover":   {phase: model.Stage, allowed: 1, silent: []int{0}, newCoordinator: true},
		"the host of a migration": {phase: model.Before, allowed: 1, silent: []int{0}},
		"beside a migration":      {phase: model.Before, allowed: 1, silent: []int{1}, want: "web2"},
		"the canary":              {phase: model.Soak, applying: 1, allowed: 1, silent: []int{0}},
		"beside the canary":       {phase: model.Soak, applying: 1, allowed: 1, silent: []int{2}, want: "web3"},
		"in the commit":           {phase: model.Commit, applying: 3, allowed: 1, silent: []int{2}},
	} {
		p := newTestPlanner()
		r := p.startIn(c.phase)
		r.Progress.Applying, r.Policy.Absent = c.applying, c.allowed
		for _, i := range c.silent {
			p.disconnect(i, silentAfter+time.Second)
		}
		if c.newCoordinator {
			p.term.Since = noon
		}
		p.step()
		require.Equal(t, c.want, strings.Join(r.Progress.Absent, " "), name)
		require.Len(t, r.Progress.Hosts, 3-len(r.Progress.Absent), name)
		require.Equal(t, c.phase, r.Progress.Phase, name)
	}
}
