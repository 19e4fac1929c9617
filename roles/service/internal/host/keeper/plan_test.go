// This file tests the keeper's planning: which instances run, which one gets requests, and which step
// comes next. It also tests the format of the keeper's state file.

package keeper

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func instance(id, listen string, how model.Switch) *wire.Instance {
	return &wire.Instance{ID: id, Revision: model.Revision{Listen: listen, Service: model.Service{Run: []string{"serve"}, Switch: how}}}
}

func TestPlanSelectsTheInstancesToRun(t *testing.T) {
	old, next, alone := instance("old", ":80", ""), instance("new", ":80", ""), instance("new", ":80", model.StopFirst)
	oldWorker, worker := instance("old", "", ""), instance("new", "", "")
	onlyOld, both := map[string]bool{"old": true}, map[string]bool{"old": true, "new": true}
	for name, c := range map[string]struct {
		plan                    plan
		target, wanted, workers string
	}{
		"nothing is live":              {plan{}, "", "", ""},
		"booting":                      {plan{intent: intent{base: old, booting: true}}, "", "", ""},
		"a candidate is only staged":   {plan{intent: intent{base: old, candidate: next}, serving: old, running: onlyOld}, "old", "old", "old"},
		"a candidate starts beside":    {plan{intent: intent{base: old, applying: next}, serving: old, running: onlyOld}, "old", "new old", "old"},
		"workers follow a healthy web": {plan{intent: intent{base: old, applying: next}, serving: old, running: both}, "old", "new old", "new"},
		"a canary gets the traffic":    {plan{intent: intent{base: old, applying: next, traffic: true}, serving: old, running: both}, "new", "new old", "new"},
		"stop-first":                   {plan{intent: intent{base: old, applying: alone}, serving: old, running: onlyOld}, "new", "new", "new"},
		"a worker replaces a worker":   {plan{intent: intent{base: oldWorker, applying: worker}, serving: oldWorker, running: onlyOld}, "new", "new", "new"},
		"a failed candidate serves until the base is healthy": {plan{intent: intent{base: old}, serving: next, running: both}, "old", "new old", "old"},
		"the watch keeps the prior process":                   {plan{intent: intent{base: next, prior: old}, serving: next, running: both}, "new", "new old", "new"},
		"the watch restarts no prior process":                 {plan{intent: intent{base: next, prior: old}, serving: next, running: map[string]bool{"new": true}}, "new", "new", "new"},
		"a rollback starts beside":                            {plan{intent: intent{base: old, converging: next}, serving: old, running: onlyOld}, "old", "new old", "old"},
		"not beside one that stops first":                     {plan{intent: intent{base: old, converging: next}, exclusive: true}, "new", "new", "new"},
	} {
		id := func(i *wire.Instance) string {
			if i == nil {
				return ""
			}
			return i.ID
		}
		require.Equal(t, c.target, id(c.plan.target()), name)
		require.Equal(t, c.wanted, strings.Join(slices.Sorted(maps.Keys(c.plan.wanted())), " "), name)
		require.Equal(t, c.workers, id(c.plan.workersTarget()), name)
	}
}

func TestHostAdvancesARolloutOnlyWhileTheCandidateIsHealthy(t *testing.T) {
	healthy, steady := process.Status{Healthy: true}, process.Status{Healthy: true, Steady: true}
	for _, c := range []struct {
		reached, ordered model.Step
		candidate        process.Status
		workersSteady    bool
		want             model.Step
	}{
		{reached: model.NoStep, ordered: model.Committed, want: model.Staged},
		{reached: model.Staged, ordered: model.Staged, want: model.NoStep},
		{reached: model.Staged, ordered: model.Ready, want: model.Prepared},
		{reached: model.Prepared, ordered: model.Ready, want: model.Ready},
		{model.Ready, model.Applied, healthy, true, model.NoStep},
		{model.Ready, model.Applied, steady, false, model.NoStep},
		{model.Ready, model.Applied, steady, true, model.Applied},
		{model.Applied, model.Committed, healthy, false, model.Verified},
		{model.Verified, model.Committed, process.Status{}, true, model.NoStep},
		{model.Verified, model.Committed, healthy, true, model.Committed},
	} {
		require.Equal(t, c.want, nextStep(c.reached, c.ordered, c.candidate, c.workersSteady), "%+v", c)
	}
}

func TestHostKeepsALiveRevisionThatARestoredDatabaseLacks(t *testing.T) {
	own := adopted{Decision: "b", Number: 2}
	for live, holds := range map[wire.Decision]bool{
		{}: true, {ID: "a", Number: 1}: true, {ID: "x", Number: 2}: true, {ID: "b", Number: 2}: false, {ID: "c", Number: 3}: false,
	} {
		require.Equal(t, holds, own.outdates(live), "%+v", live)
	}
}

func TestKeeperPreservesEveryFieldOfAnOlderStateFile(t *testing.T) {
	const released = `{"stamp": {"generation": 1, "epoch": 2, "seq": 3}, "cluster": "c", "decision": "d", "number": 4, "rejected": "r",
		"rejected_log": ["l"], "holds": true, "leaving": true, "recent": ["a"], "rollout": {"id": "i", "candidate": "n", "switched": true},
		"ended_commands": [{"id": "e", "state": "lost"}]}`
	var s state
	require.NoError(t, json.Unmarshal([]byte(released), &s))
	again, err := json.Marshal(s)
	require.NoError(t, err)
	require.JSONEq(t, released, string(again))
}
