// This file cancels runs and drains agents while jobs are running.

package scenario

import (
	"bytes"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/model"
	schedulermodel "github.com/forgeyard/forgeyard/roles/scheduler/model"
)

func contains(b []byte, text string) bool { return bytes.Contains(b, []byte(text)) }

// CancelTree checks that cancelling a run kills all processes of its job. The processes try to escape:
// they ignore SIGTERM, start new sessions and process groups, and outlive their parents.
func CancelTree(t testing.TB, w *World) {
	const variable = "TREE_OF"
	word := variable + "=" + w.Dir() // The directory makes the marker unique among the fleets on this machine.
	j := shell("tree", `trap "" TERM INT HUP
setsid sh -c 'trap "" TERM; sleep 600 & (setsid sleep 600 &) ; sleep 600' &
(nohup sleep 600 >/dev/null 2>&1 &)
sleep 600`)
	j.Env = map[string]string{variable: w.Dir()}
	run := w.submit(t, "tree", j)
	agent := w.started(t, run, "tree")
	const sleepers = 5
	eventually(t, "the tree has grown", func() bool { return len(marked(t, word)) >= sleepers+2 })
	w.ask(t, http.MethodPost, "/v1/runs/"+run+"/cancel", model.CancelRequest{Reason: "no longer wanted"}, nil)
	ended := w.ended(t, run, model.RunCancelled).Jobs[0]
	require.Equal(t, model.Cancelled, ended.Leases[0].Outcome)
	require.Contains(t, ended.Reason, "no longer wanted")
	require.Empty(t, marked(t, word), "processes outlived the cancelled job")

	w.ended(t, w.submit(t, "after-tree", shell("next", "true", agent)), model.RunSucceeded)
}

// RestAgent drains a busy agent and then quarantines it. Running jobs must finish, no new job may start there, and
// `why` must give the reason. It undoes both states afterwards.
func RestAgent(t testing.TB, w *World, agent string) {
	g := w.gate(t, "rest")
	running := w.submit(t, "rest", shell("work", g.wait(), agent))
	w.started(t, running, "work")
	for _, change := range []struct{ set, unset, state string }{{"drain", "undrain", "draining"}, {"quarantine", "release", "quarantined"}} {
		w.ask(t, http.MethodPost, "/v1/agents/"+agent+"/"+change.set, map[string]string{"reason": "new disk"}, nil)
		next := w.submit(t, "next", shell("next", "true", agent))
		why := w.waitsFor(t, next, "next", schedulermodel.WaitsForCapacity)
		require.Len(t, why.Agents, 1)
		require.Equal(t, agent, why.Agents[0].Agent)
		require.Equal(t, change.state, why.Agents[0].State)
		if change.set == "drain" {
			g.open(t)
			w.ended(t, running, model.RunSucceeded)
		}
		require.Equal(t, model.JobQueued, w.job(t, next, "next").State)
		w.ask(t, http.MethodPost, "/v1/agents/"+agent+"/"+change.unset, nil, nil)
		w.ended(t, next, model.RunSucceeded)
	}
}
