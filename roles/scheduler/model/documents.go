// Package model has the documents of the scheduler's routes: queues, and why jobs wait.
package model

import (
	"cmp"
	"fmt"
	"time"

	runnermodel "github.com/forgeyard/forgeyard/roles/runner/model"
)

// WhyDocument is the answer of GET /v1/runs/{id}/why.
type WhyDocument struct {
	APIVersion string    `json:"apiVersion"`
	Kind       string    `json:"kind"`
	Run        string    `json:"run"`
	At         time.Time `json:"at"` // database time
	Scheduler  RoleState `json:"scheduler"`
	Jobs       []JobWhy  `json:"jobs"` // the unfinished jobs, in the run's order; empty if the run has finished
	More       int       `json:"more"` // the number of further unfinished jobs that are not listed
}

// QueuesDocument is the answer of GET /v1/queues.
type QueuesDocument struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	Survey
	// Groups lists the concurrency groups in which runs wait for their turn, the longest first. Depth omits their jobs.
	Groups []GroupDepth `json:"groups,omitempty"`
}

// GroupDepth counts the runs that wait in one concurrency group.
type GroupDepth struct {
	Group  string `json:"group"`
	Runs   int    `json:"runs"`
	Next   string `json:"next"`             // the run that is next
	Holder string `json:"holder,omitempty"` // the run that occupies the group
}

// Survey holds statistics on the jobs that are waiting for an agent, and the number of active leases. An autoscaler
// should use the field Labels. For each set of labels, it counts the jobs that an agent with those labels could take.
type Survey struct {
	Depth      int                  `json:"depth"`       // the number of waiting jobs
	OldestWait runnermodel.Duration `json:"oldest_wait"` // the longest wait of any job, by the database's clock
	Active     int                  `json:"active_leases"`
	Queues     []QueueDepth         `json:"queues"`                // the longest queues first; the constant Listed limits their number
	MoreQueues *Rest                `json:"more_queues,omitempty"` // the sum of the queues that are not listed
	Labels     []LabelDepth         `json:"labels"`                // sorted by the number of waiting jobs, highest first; at most Listed entries
	MoreLabels *Rest                `json:"more_labels,omitempty"` // the combined totals of the label sets omitted from Labels
}

// Rest holds the totals of the entries that are omitted from a truncated list.
type Rest struct {
	Count      int                  `json:"count"` // the number of omitted entries, which are queues or label sets
	Depth      int                  `json:"depth"` // the total number of waiting jobs in the omitted entries
	OldestWait runnermodel.Duration `json:"oldest_wait"`
}

// QueueDepth counts the jobs that wait in one queue.
type QueueDepth struct {
	Queue      string               `json:"queue"`
	Depth      int                  `json:"depth"`
	OldestWait runnermodel.Duration `json:"oldest_wait"`
}

// LabelDepth counts the waiting jobs that require one particular set of agent labels, across all queues.
type LabelDepth struct {
	Labels     []string             `json:"labels"`
	Depth      int                  `json:"depth"`
	OldestWait runnermodel.Duration `json:"oldest_wait"`
	Agents     int                  `json:"agents"` // connected agents that have the labels and accept work
	Free       int                  `json:"free"`   // the total free job slots of the agents counted in Agents
	// Run and Job name one of the waiting jobs, from the oldest run. Cause says why they wait.
	Run   string `json:"run,omitempty"`
	Job   string `json:"job,omitempty"`
	Cause string `json:"cause,omitempty"`
}

// RoleState reports whether a scheduler is active, as far as the responding daemon knows.
type RoleState struct {
	Active bool   `json:"active"`
	Owner  string `json:"owner,omitempty"`  // node name or id; "" when nobody is assigned
	Reason string `json:"reason,omitempty"` // why it is not active: no quorum, no PostgreSQL, maintenance, or the role was released
	// Maintenance describes the cluster's maintenance, with its end and its reason, if that keeps jobs from starting.
	Maintenance string `json:"maintenance,omitempty"`
}

// ReasonCode identifies why a job is waiting. The set of codes is fixed.
type ReasonCode string

// These are the reasons why a job may be waiting.
const (
	WaitsForScheduler ReasonCode = "scheduler" // no scheduler is leasing jobs; the document's Scheduler says why
	WaitsForCancel    ReasonCode = "cancel"    // its cancellation was requested and is not complete
	WaitsForNeeds     ReasonCode = "needs"     // the jobs listed in Needs have not succeeded
	WaitsForBackoff   ReasonCode = "backoff"   // its last attempt failed; it is repeated at Until
	WaitsForLabels    ReasonCode = "labels"    // no agent has the job's labels; Agents lists the closest matches and the labels that each lacks
	WaitsForCapacity  ReasonCode = "capacity"  // No agent with the job's labels is accepting work. The field Agents says why.
	WaitsForTurn      ReasonCode = "turn"      // an agent is free, but other jobs (Ahead) or queues (Queues) come first
	WaitsForGroup     ReasonCode = "group"     // an earlier run of its concurrency group has not finished
	WaitsForAgent     ReasonCode = "agent"     // leased to Agents[0], which has not accepted it yet
)

// Reason is one cause for which a job waits, with its details.
type Reason struct {
	Code    ReasonCode  `json:"code"`
	Message string      `json:"message"`
	Needs   []NeedState `json:"needs,omitempty"`
	Agents  []AgentFit  `json:"agents,omitempty"`
	Until   *time.Time  `json:"until,omitempty"`  // when the wait ends, by the database's clock
	Ahead   int         `json:"ahead,omitempty"`  // the number of jobs ahead of this one in its queue, capped at AheadShown
	More    bool        `json:"more,omitempty"`   // true if Ahead was capped, so the real number may be higher
	Queues  int         `json:"queues,omitempty"` // the number of other queues that have waiting jobs
}

// NeedState is the state of one of a job's dependencies. It is used for dependencies that have not succeeded.
type NeedState struct {
	Job   string `json:"job"`
	State string `json:"state"`
}

// AgentFit describes what keeps an agent from taking a job.
type AgentFit struct {
	Agent   string   `json:"agent"`
	State   string   `json:"state"`             // free, busy, draining, quarantined, away
	Detail  string   `json:"detail,omitempty"`  // e.g. the reason of the quarantine
	Missing []string `json:"missing,omitempty"` // labels that it does not carry
	Slots   int      `json:"slots"`
	Held    int      `json:"held"` // active leases
}

// JobWhy explains why one unfinished job of a run is not running.
type JobWhy struct {
	Job     string   `json:"job"`
	State   string   `json:"state"`
	Labels  []string `json:"labels,omitempty"`
	Reasons []Reason `json:"reasons"` // most relevant first; empty if the job is running
}

// Summary returns the most relevant reason why a job is waiting, or "" if none is. The result noAgent is true if no agent can take that job now.
func (d WhyDocument) Summary() (reason string, noAgent bool) {
	for _, j := range d.Jobs {
		for _, r := range j.Reasons {
			text := fmt.Sprintf("job %s: %s", j.Job, r.Message)
			if r.Code == WaitsForLabels || r.Code == WaitsForCapacity && j.State == "queued" {
				return text, true
			} else if r.Code != WaitsForNeeds && r.Code != WaitsForCapacity {
				reason = cmp.Or(reason, text)
			}
		}
	}
	return reason, false
}
