// This file explains why a job waits. The explanation is a pure function of the job, its dependencies, the agents and
// the queue.

package scheduler

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/runner/model"
	schedulermodel "github.com/forgeyard/forgeyard/roles/scheduler/model"
)

// Authority reports whether the SchedulerLeader is active, and if not, why.
type Authority interface {
	Scheduler() schedulermodel.RoleState
}

// These constants limit the size and the cost of an explanation.
const (
	AheadShown  = 1000 // counting the jobs ahead in the queue stops at this number
	kindsAhead  = 64   // the maximum number of other (queue, labels) pairs to examine when counting the jobs ahead
	agentsShown = 5    // the maximum number of agents that one reason names
	needsShown  = 8    // the maximum number of dependencies that one message names
	jobsShown   = 200  // the maximum number of jobs that are explained; any further ones wait for the same reasons, or depend on these jobs
)

// waiting holds the database columns of an unfinished job that are needed to explain why it waits.
type waiting struct {
	name, state string
	labels      []string
	needs       []string
	unmet       int
	notBefore   *time.Time
	cancel      bool
	ahead       int
	more        bool   // whether the count of jobs ahead of this one hit its limit
	leasedTo    string // the agent of its active lease, if any
	accepted    bool
	held        bool   // whether the job is waiting for an earlier run of its concurrency group
	reuses      string // the run whose result it reuses, if any
}

// agentRow holds the columns of an agent.
type agentRow struct {
	id          string
	labels      []string
	slots, held int
	away        bool // whether the agent is disconnected or has been silent too long
	draining    bool
	quarantined bool
	reason      string // the reason for the quarantine
	doubted     bool
}

// situation holds the facts needed to explain why a run's jobs are waiting.
type situation struct {
	jobs   []waiting         // the unfinished jobs, in the order of the run
	states map[string]string // the state of every job of the run, by name
	agents []agentRow
	queues int // the number of other queues with waiting jobs
	role   schedulermodel.RoleState
	group  groupPlace
}

// groupPlace is a run's position in its concurrency group.
type groupPlace struct {
	name, holder string // the group's name, and the run that currently occupies the group, if any
	ahead        int    // the number of runs ahead of this one, including the holder
}

func (g groupPlace) message() string {
	if g.holder == "" || g.ahead == 0 {
		return "the scheduler is about to start the next run of the concurrency group " + g.name
	}
	return fmt.Sprintf("run %s currently occupies the concurrency group %s; runs that come first: %d", g.holder, g.name, g.ahead)
}

// explain returns, for each unfinished job of the run, the reasons why it is not running.
func explain(s situation) []schedulermodel.JobWhy {
	out := make([]schedulermodel.JobWhy, 0, len(s.jobs))
	for _, j := range s.jobs {
		out = append(out, schedulermodel.JobWhy{Job: j.name, State: j.state, Labels: j.labels, Reasons: s.reasons(j)})
	}
	return out
}

func (s situation) reasons(j waiting) []schedulermodel.Reason {
	reasons := []schedulermodel.Reason{}
	add := func(r schedulermodel.Reason, format string, args ...any) {
		r.Message = fmt.Sprintf(format, args...)
		reasons = append(reasons, r)
	}
	if j.cancel {
		add(schedulermodel.Reason{Code: schedulermodel.WaitsForCancel}, "its cancellation was requested")
	}
	switch j.state {
	case "leased":
		if !j.accepted {
			add(schedulermodel.Reason{
				Code:   schedulermodel.WaitsForAgent,
				Agents: []schedulermodel.AgentFit{{Agent: j.leasedTo, State: "offered"}},
			}, "agent %s has not accepted it yet", j.leasedTo)
		}
		return reasons
	case "blocked":
		if j.held {
			add(schedulermodel.Reason{Code: schedulermodel.WaitsForGroup, Ahead: s.group.ahead}, "%s", s.group.message())
		}
		if needs := s.unfinished(j); !j.held || len(needs) > 0 {
			add(schedulermodel.Reason{Code: schedulermodel.WaitsForNeeds, Needs: needs}, "%s", s.needsMessage(j))
		}
	case "backoff":
		add(schedulermodel.Reason{Code: schedulermodel.WaitsForBackoff, Until: j.notBefore}, "its last attempt failed, and it will be retried later")
	}
	// The reasons below are added even if the job also waits for something else, such as a dependency. They are listed
	// last, because they matter only once that wait is over.
	if s.role.Maintenance != "" {
		add(schedulermodel.Reason{Code: schedulermodel.WaitsForScheduler},
			"the cluster is in maintenance: %s", s.role.Maintenance)
	} else if !s.role.Active {
		add(schedulermodel.Reason{Code: schedulermodel.WaitsForScheduler}, "no scheduler is active: %s",
			cmp.Or(s.role.Reason, "the reason is not known to this daemon"))
	}
	if r, ok := s.placement(j); ok {
		reasons = append(reasons, r)
	}
	if j.state == "queued" && len(reasons) == 0 {
		add(schedulermodel.Reason{Code: schedulermodel.WaitsForTurn, Ahead: j.ahead, More: j.more, Queues: s.queues},
			"an agent is free; %s", turnMessage(j, s.queues))
	}
	return reasons
}

func turnMessage(j waiting, queues int) string {
	n := fmt.Sprint(j.ahead)
	if j.more {
		n += " or more"
	}
	return fmt.Sprintf("jobs of its queue that come first: %s; other queues that take turns with it: %d", n, queues)
}

func (s situation) unfinished(j waiting) []schedulermodel.NeedState {
	var out []schedulermodel.NeedState
	for _, n := range j.needs {
		if state := s.states[n]; state != "succeeded" {
			out = append(out, schedulermodel.NeedState{Job: n, State: state})
		}
	}
	return out
}

func (s situation) needsMessage(j waiting) string {
	var names []string
	for _, n := range s.unfinished(j) {
		names = append(names, n.Job+" ("+n.State+")")
	}
	if more := len(names) - needsShown; more > 0 {
		names = append(names[:needsShown], fmt.Sprintf("and %d more", more))
	}
	switch {
	case j.reuses != "":
		return "the scheduler is about to reuse this job's result from run " + j.reuses
	case j.unmet < 0:
		return "it will be skipped, because it needs " + strings.Join(names, ", ")
	case len(names) == 0:
		return "the jobs that it needs have succeeded, and the scheduler is about to queue it"
	}
	return "it needs " + strings.Join(names, ", ")
}

// placement returns the reason why no agent can take the job: either no agent has the job's labels, or
// all that do are full. It returns false if an agent can take the job.
func (s situation) placement(j waiting) (schedulermodel.Reason, bool) {
	var fitting, others []schedulermodel.AgentFit
	// The variable "trusted" counts the agents that refuse the job only because they are reserved for builds with secrets.
	pool, trusted := model.PoolOf(j.labels), 0
	for _, h := range s.agents {
		f := h.fit(j.labels)
		switch {
		case model.PoolOf(h.labels) != pool:
		case !model.Admits(h.labels, j.labels):
			trusted++
		case len(f.Missing) > 0:
			others = append(others, f)
		case f.State == agentFree:
			return schedulermodel.Reason{}, false
		default:
			fitting = append(fitting, f)
		}
	}
	if len(fitting) > 0 {
		slices.SortStableFunc(fitting, func(a, b schedulermodel.AgentFit) int { return cmp.Compare(agentRank(a.State), agentRank(b.State)) })
		counts := map[string]int{}
		for _, f := range fitting {
			counts[f.State]++
		}
		var parts []string
		for _, state := range agentStates() {
			if n := counts[state]; n > 0 {
				parts = append(parts, fmt.Sprintf("%d %s", n, state))
			}
		}
		message := "no agent that carries its labels can take it now: "
		if slices.Contains(j.labels, model.TrustedLabel) {
			message = fmt.Sprintf("it waits for a trusted agent, such as %s, and none can take it now: ", fitting[0].Agent)
		}
		return schedulermodel.Reason{
			Code: schedulermodel.WaitsForCapacity, Agents: fitting[:min(len(fitting), agentsShown)],
			Message: message + strings.Join(parts, ", "),
		}, true
	}
	r := schedulermodel.Reason{Code: schedulermodel.WaitsForLabels}
	if len(s.agents) == 0 {
		r.Code, r.Message = schedulermodel.WaitsForCapacity, "the fleet has no agents"
		return r, true
	}
	if others == nil && trusted > 0 {
		r.Message = "every agent that it could use is trusted, and takes only builds that have a right to secrets"
		return r, true
	}
	if others == nil {
		r.Message = "every agent is in a pool, and the job is in none"
		if pool != "" {
			r.Message = "no agent is in the pool " + pool
		}
		return r, true
	}
	slices.SortStableFunc(others, func(a, b schedulermodel.AgentFit) int {
		return cmp.Or(cmp.Compare(len(a.Missing), len(b.Missing)), cmp.Compare(agentRank(a.State), agentRank(b.State)))
	})
	r.Agents = others[:min(len(others), agentsShown)]
	r.Message = fmt.Sprintf("no agent carries %s; the closest, %s, lacks %s",
		labelNames(j.labels, others[0].Missing), others[0].Agent, strings.Join(others[0].Missing, ", "))
	if slices.Equal(others[0].Missing, []string{model.NoSecretsLabel}) {
		r.Message = "its build has no right to secrets, and every matching agent holds secrets"
	}
	if old := slices.IndexFunc(others, func(f schedulermodel.AgentFit) bool {
		return slices.Equal(f.Missing, []string{model.FeatureStoredSecrets})
	}); old >= 0 {
		r.Message = "it names stored secrets, and the trusted agent " + others[old].Agent + " must be upgraded for that"
	} else if slices.Contains(others[0].Missing, model.TrustedLabel) {
		need := "its output is released or reaches a job with stored secrets"
		if slices.Contains(j.labels, model.FeatureStoredSecrets) && !slices.Contains(j.labels, model.FeatureSecrets) {
			need = "it names stored secrets"
		}
		r.Message = need + ", and no trusted agent exists that fits; see: forgeyard agents trust --help"
	}
	return r, true
}

// labelNames lists a job's labels. It leaves out those that the fleet has added, unless an agent lacks them.
func labelNames(labels, missing []string) string {
	own, _ := model.SplitFeatures(labels)
	isSilent := func(label string) bool { return !slices.Contains(own, label) && !slices.Contains(missing, label) }
	return strings.Join(slices.DeleteFunc(slices.Clone(labels), isSilent), ", ")
}

// These are the states of an agent, from most to least likely to take a job.
const (
	agentFree        = "free"
	agentBusy        = "busy"
	agentDraining    = "draining"
	agentQuarantined = "quarantined"
	agentAway        = "away"
)

func agentStates() []string {
	return []string{agentFree, agentBusy, agentDraining, agentQuarantined, agentAway}
}

func agentRank(state string) int { return slices.Index(agentStates(), state) }

func (h agentRow) fit(labels []string) schedulermodel.AgentFit {
	f := schedulermodel.AgentFit{Agent: h.id, State: agentFree, Slots: h.slots, Held: h.held}
	for _, l := range labels {
		if !slices.Contains(h.labels, l) {
			f.Missing = append(f.Missing, l)
		}
	}
	switch {
	case h.quarantined:
		f.State, f.Detail = agentQuarantined, h.reason
	case h.away:
		f.State, f.Detail = agentAway, "no daemon has heard from it recently"
	case h.draining:
		f.State, f.Detail = agentDraining, "it accepts no new jobs"
	case h.doubted && h.held > 0:
		f.State, f.Detail = agentBusy, "it let its last lease expire without accepting it, so it gets only one job at a time"
	case h.held >= h.slots:
		f.State, f.Detail = agentBusy, fmt.Sprintf("%d of %d slots in use", h.held, h.slots)
	}
	return f
}
