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
	Jobs       []JobWhy  `json:"jobs"` // those that have not ended, in the run's order; none: the run has ended
	More       int       `json:"more"` // jobs that have not ended beyond those listed
}

// QueuesDocument is the answer of GET /v1/queues.
type QueuesDocument struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	Survey
}

// Survey is what waits for an agent, and how many leases are active. The
// signals for an autoscaler are Labels: jobs that any agent with those labels could take.
type Survey struct {
	Depth      int                  `json:"depth"`       // jobs that wait
	OldestWait runnermodel.Duration `json:"oldest_wait"` // of the job that has waited longest; by the database's clock
	Active     int                  `json:"active_leases"`
	Queues     []QueueDepth         `json:"queues"`                // the deepest first, at most Listed
	MoreQueues *Rest                `json:"more_queues,omitempty"` // those beyond
	Labels     []LabelDepth         `json:"labels"`                // the deepest first, at most Listed
	MoreLabels *Rest                `json:"more_labels,omitempty"` // the sets of labels beyond
}

// Rest is what a list leaves out.
type Rest struct {
	Count      int                  `json:"count"` // queues, or sets of labels
	Depth      int                  `json:"depth"` // jobs that wait in them
	OldestWait runnermodel.Duration `json:"oldest_wait"`
}

// QueueDepth is what waits in one queue.
type QueueDepth struct {
	Queue      string               `json:"queue"`
	Depth      int                  `json:"depth"`
	OldestWait runnermodel.Duration `json:"oldest_wait"`
}

// LabelDepth is what waits, over all queues, for an agent that carries exactly these labels or more.
type LabelDepth struct {
	Labels     []string             `json:"labels"`
	Depth      int                  `json:"depth"`
	OldestWait runnermodel.Duration `json:"oldest_wait"`
	Agents     int                  `json:"agents"` // linked agents that carry them and take work
	Free       int                  `json:"free"`   // their free slots
}

// RoleState is whether somebody schedules now, as the daemon that is asked knows it.
type RoleState struct {
	Active bool   `json:"active"`
	Owner  string `json:"owner,omitempty"`  // node name or id; "" when nobody is assigned
	Reason string `json:"reason,omitempty"` // why it is not active: no quorum, no PostgreSQL, maintenance, given up
}

// ReasonCode names a reason to wait. The set is closed.
type ReasonCode string

// The reasons.
const (
	WaitsForScheduler ReasonCode = "scheduler" // nobody leases; Scheduler of the answer tells why
	WaitsForCancel    ReasonCode = "cancel"    // its end was asked for and is not complete
	WaitsForNeeds     ReasonCode = "needs"     // jobs that it needs have not succeeded: Needs
	WaitsForBackoff   ReasonCode = "backoff"   // its last attempt failed; it is repeated at Until
	WaitsForLabels    ReasonCode = "labels"    // no agent carries its labels: Agents are the closest, with what each lacks
	WaitsForCapacity  ReasonCode = "capacity"  // the agents that carry its labels take nothing now: Agents, with why
	WaitsForTurn      ReasonCode = "turn"      // an agent is free; Ahead jobs of its queue come first, Queues others take turns
	WaitsForGroup     ReasonCode = "group"     // an earlier run of its concurrency group has not ended
	WaitsForAgent     ReasonCode = "agent"     // leased to Agents[0], which has not accepted it yet
)

// Reason is one cause of waiting, with what a person would ask next.
type Reason struct {
	Code    ReasonCode  `json:"code"`
	Message string      `json:"message"`
	Needs   []NeedState `json:"needs,omitempty"`
	Agents  []AgentFit  `json:"agents,omitempty"`
	Until   *time.Time  `json:"until,omitempty"`  // database time
	Ahead   int         `json:"ahead,omitempty"`  // jobs of the same queue that come first, at most AheadShown
	More    bool        `json:"more,omitempty"`   // there may be more than Ahead
	Queues  int         `json:"queues,omitempty"` // other queues with waiting jobs
}

// NeedState is a needed job that has not succeeded.
type NeedState struct {
	Job   string `json:"job"`
	State string `json:"state"`
}

// AgentFit says how far an agent is from taking a job.
type AgentFit struct {
	Agent   string   `json:"agent"`
	State   string   `json:"state"`             // free, busy, draining, quarantined, away
	Detail  string   `json:"detail,omitempty"`  // e.g. the reason of the quarantine
	Missing []string `json:"missing,omitempty"` // labels that it does not carry
	Slots   int      `json:"slots"`
	Held    int      `json:"held"` // active leases
}

// JobWhy is one job of a run that has not ended, and why it does not run.
type JobWhy struct {
	Job     string   `json:"job"`
	State   string   `json:"state"`
	Labels  []string `json:"labels,omitempty"`
	Reasons []Reason `json:"reasons"` // the first is what to look at first; none: it runs
}

// Summary returns the reason to look at first; "" if no job waits. noAgent tells that no agent can take that job now.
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
