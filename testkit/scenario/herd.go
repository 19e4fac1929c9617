// This file injects a fault into many busy agents at once, and checks each of them.

package scenario

import (
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// jobSet is a submitted run in which each job occupies a different agent. This requires that every agent has exactly one job slot.
type jobSet struct {
	w      *World
	run    string
	agents map[string]string // job → the agent that runs its first attempt
	goOn   map[string]gate   // job → the gate that lets it finish; nil if first attempts hang
}

// startJobSet starts count jobs, each on its own agent. If held is true, each job blocks until the test
// lets it continue. Otherwise each job hangs in its first attempt, and exits at once in the second.
func startJobSet(t testing.TB, w *World, name string, count int, held bool) *jobSet {
	t.Helper()
	mark := fmt.Sprintf("%s-%d", name, now())
	h := &jobSet{w: w, agents: map[string]string{}, goOn: map[string]gate{}}
	var jobs []model.JobSpec
	for i := range count {
		job := fmt.Sprint("work-", i)
		own := mark + "-" + job
		script := "[ $FORGEYARD_ATTEMPT = 1 ] || exit 0; exec sleep 600"
		if held {
			h.goOn[job] = w.gate(t, own)
			script = "echo before; until [ -e " + string(h.goOn[job]) + " ]; do sleep 0.2; done; echo after"
		}
		jobs = append(jobs, shell(job, w.alone(t, own, script)))
	}
	h.run = w.submit(t, name, jobs...)
	eventually(t, "each job has an agent", func() bool {
		for _, j := range h.jobs(t) {
			if l := j.Leases; len(l) == 1 && l[0].State == model.LeaseActive && l[0].AcceptedAt != nil {
				h.agents[j.Name] = l[0].Agent
			}
		}
		return len(h.agents) == count
	})
	h.begun(t)
	return h
}

// begun waits until the agents' own logs say that each first attempt was started.
func (h *jobSet) begun(t testing.TB) {
	t.Helper()
	jobs := h.jobs(t)
	eventually(t, "each job was started", func() bool {
		return !slices.ContainsFunc(jobs, func(j model.Job) bool { return h.w.starts(t, j.ID)[1] == 0 })
	})
}

func (h *jobSet) jobs(t testing.TB) []model.Job {
	t.Helper()
	var d model.RunDocument
	h.w.ask(t, http.MethodGet, "/v1/runs/"+h.run, nil, &d)
	return d.Jobs
}

// job reads one of the jobs.
func (h *jobSet) job(t testing.TB, name string) model.Job {
	t.Helper()
	return h.w.job(t, h.run, name)
}

// undisturbed asserts that a job succeeded in its first attempt, and that its log is complete.
func (h *jobSet) undisturbed(t testing.TB, name string) {
	t.Helper()
	eventually(t, "the log of "+name+" is whole", func() bool { return h.job(t, name).Leases[0].LogFinal })
	j := h.job(t, name)
	require.Equal(t, model.JobSucceeded, j.State, j.Reason)
	require.Equal(t, 1, j.Attempt, "%s was repeated", name)
	require.Equal(t, "before\nafter\n", j.Leases[0].OutputTail)
	require.Equal(t, map[int]int{1: 1}, h.w.starts(t, j.ID), "starts of %s", name)
}

// CutAgents partitions count agents from all daemons for a time that is shorter than a lease. Their jobs finish meanwhile; the
// completions and logs must be accepted afterwards, without a retry. It returns how many agents it partitioned.
func CutAgents(t testing.TB, w *World, count int, span time.Duration) int {
	h := startJobSet(t, w, "cut", count, true)
	since, dropped := time.Now(), w.Relay().Dropped()
	for job, agent := range h.agents {
		w.CutAgent(agent)
		h.goOn[job].open(t)
	}
	elapse(t, span-time.Since(since))
	for _, j := range h.jobs(t) {
		require.Equal(t, model.JobLeased, j.State, "a daemon heard of %s over a cut link", j.Name)
	}
	require.GreaterOrEqual(t, w.Relay().Dropped(), dropped+uint64(count), "not every agent was cut off")
	for _, agent := range h.agents {
		w.HealAgent(agent)
	}
	w.ended(t, h.run, model.RunSucceeded)
	for job := range h.agents {
		h.undisturbed(t, job)
	}
	return len(h.agents)
}

// KillDaemonsOfAgents kills each daemon in turn while its agents run jobs. Each job must finish in one attempt, and
// another daemon must accept the result. It returns the number of agents that lost their daemon.
func KillDaemonsOfAgents(t testing.TB, w *World, count int) (hit int) {
	h := startJobSet(t, w, "orphans", count, true)
	for _, n := range w.Nodes() {
		var orphans []string
		for job, agent := range h.agents {
			if h.job(t, job).FinishedAt == nil && w.linked(t, agent) == n.ID.String() {
				orphans = append(orphans, job)
			}
		}
		if len(orphans) == 0 {
			continue
		}
		require.NoError(t, n.Kill())
		for _, job := range orphans {
			h.goOn[job].open(t)
		}
		for _, job := range orphans {
			eventually(t, job+" ends without "+n.Name, func() bool { return h.job(t, job).FinishedAt != nil })
		}
		require.Equal(t, "dead", n.State())
		for _, job := range orphans {
			h.undisturbed(t, job)
		}
		hit += len(orphans)
		require.NoError(t, n.Resume(bounded(t)))
		w.waitAllHealthy(t, n)
	}
	for _, g := range h.goOn { // Let the remaining jobs finish. No kill hit their agents, because those happened to be reconnecting each time.
		g.open(t)
	}
	w.ended(t, h.run, model.RunSucceeded)
	return hit
}

// linked returns the ID of the daemon to which an agent is connected, or "" if there is none.
func (w *World) linked(t testing.TB, agent string) (node string) {
	t.Helper()
	require.NoError(t, w.Query(bounded(t), `SELECT coalesce(node, '') FROM forge.agents WHERE id = $1`, []any{agent}, &node))
	return node
}

// AgentFault makes an agent unavailable for longer than a lease.
type AgentFault struct {
	Make, Undo func(testing.TB, *World, *fleet.Agent)
}

// PauseFault returns a fault that pauses the agent's process. Its job keeps running until the supervisor kills it.
func PauseFault() AgentFault {
	return AgentFault{
		Make: func(t testing.TB, _ *World, a *fleet.Agent) { require.NoError(t, a.Pause(bounded(t))) },
		Undo: func(t testing.TB, _ *World, a *fleet.Agent) { require.NoError(t, a.Resume()) },
	}
}

// CutFault returns a fault that partitions the agent from all daemons.
func CutFault() AgentFault {
	return AgentFault{
		Make: func(_ testing.TB, w *World, a *fleet.Agent) { w.CutAgent(a.Name) },
		Undo: func(_ testing.TB, w *World, a *fleet.Agent) { w.HealAgent(a.Name) },
	}
}

// LoseLeases makes `count` busy agents lose their leases by injecting a fault, and returns how many agents were affected. The fault lasts
// until their jobs have finished on other agents, and at least for `span`. Each job must be retried exactly once, after its lease has expired.
// When the agents return, their late reports must be ignored, and they must get new jobs. The fleet must have 2*count agents and use LeaseEnv.
func LoseLeases(t testing.TB, w *World, count int, span time.Duration, fault AgentFault) int {
	h := startJobSet(t, w, "lost", count, false)
	since := time.Now()
	for _, agent := range h.agents {
		fault.Make(t, w, w.agentNamed(t, agent))
	}
	before := w.ended(t, h.run, model.RunSucceeded).Jobs
	elapse(t, span-time.Since(since))
	for _, agent := range h.agents {
		fault.Undo(t, w, w.agentNamed(t, agent))
	}
	var awake []model.JobSpec
	for job, agent := range h.agents {
		awake = append(awake, shell("again-"+job, "true", agent))
	}
	w.ended(t, w.submit(t, "awake", awake...), model.RunSucceeded)
	for i, j := range h.jobs(t) {
		require.Equal(t, 2, j.Attempt, j.Name)
		require.Len(t, j.Leases, 2)
		require.Equal(t, model.LeaseExpired, j.Leases[0].State, j.Name)
		require.Equal(t, h.agents[j.Name], j.Leases[0].Agent)
		require.NotContains(t, h.hit(), j.Leases[1].Agent, "%s was given to an agent that was not there", j.Name)
		require.False(t, j.Leases[1].LeasedAt.Before(j.Leases[0].ExpiresAt), "%s was leased again before its lease was over", j.Name)
		require.Equal(t, before[i].FinishedAt, j.FinishedAt, "the agent that woke changed %s", j.Name)
		require.Equal(t, map[int]int{1: 1, 2: 1}, w.starts(t, j.ID), "starts of %s", j.Name)
	}
	return len(h.agents)
}

// hit lists the agents into which the fault was injected.
func (h *jobSet) hit() (agents []string) {
	for _, a := range h.agents {
		agents = append(agents, a)
	}
	return agents
}
