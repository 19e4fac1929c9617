// This file sums up an environment and its hosts in a word, for the API, the command line and the console.

package model

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// EnvironmentState sums up an environment.
type EnvironmentState string

// These are the states of an environment, in order of precedence.
const (
	StateMaintenance EnvironmentState = "maintenance"
	StateDown        EnvironmentState = "down"
	StateFailing     EnvironmentState = "failing"
	StateUndoing     EnvironmentState = "undoing"
	StateWaiting     EnvironmentState = "waiting" // a rollout cannot begin, for the reason that Latest gives
	StateChanging    EnvironmentState = "changing"
	StateNew         EnvironmentState = "new"
	StateStopping    EnvironmentState = "stopping"
	StateStopped     EnvironmentState = "stopped"
	StateDegraded    EnvironmentState = "degraded"
	StateAlarm       EnvironmentState = "alarm"
	StateLive        EnvironmentState = "live"
)

// Summarize returns the state that follows from the other fields.
func (e Environment) Summarize() EnvironmentState {
	switch {
	case e.Maintenance != nil:
		return StateMaintenance
	case e.Outage() != nil && e.HealthState() == Down:
		return StateDown
	case e.Outage() != nil:
		return StateFailing
	case e.Undoing != "":
		return StateUndoing
	case e.Latest != nil && e.Latest.State == Waiting && e.Latest.Reason != "":
		return StateWaiting
	case e.Latest != nil && !e.Latest.State.Final():
		return StateChanging
	case e.Live == nil && e.Failure != "":
		return StateFailing
	case e.Live == nil:
		return StateNew
	case e.Live.Action == Stop && slices.ContainsFunc(e.Hosts, HostStatus.mayStillRun):
		return StateStopping
	case e.Live.Action == Stop:
		return StateStopped
	case e.HealthState() == Degraded:
		return StateDegraded
	case len(e.Alarms()) > 0:
		return StateAlarm
	}
	return StateLive
}

// Headline returns the state, followed by what the state alone would hide: a high share of failed requests that is no
// outage, that a live application uses an environment which is down, or that its data is not safe.
func (e Environment) Headline() string {
	switch state := e.Summarize(); {
	case e.HasManyErrors():
		return fmt.Sprintf("%s, %d%% errors", state, (100*e.Health.Errors+e.Health.Requests/2)/e.Health.Requests)
	case state == StateLive && len(e.UsedDown) > 0:
		return string(state) + ", dependency down"
	case state == StateLive && e.BackupIsBehind:
		return string(state) + ", backup behind"
	default:
		return string(state)
	}
}

// HasManyErrors reports whether a notable share of the latest requests has failed, although there is no outage.
func (e Environment) HasManyErrors() bool {
	return e.Health != nil && e.Health.Errors > 0 && e.Health.Requests > 0 && e.Outage() == nil
}

// mayStillRun reports whether a host of a stopped environment has a process left, or is absent and may still serve it.
func (h HostStatus) mayStillRun() bool { return h.Remains != "" || !h.Present && h.Version != "" }

// HostState sums up what a host does for an environment.
type HostState string

// These are the states of a host in an environment, in order of precedence.
const (
	HostUnknown   HostState = "unknown"
	HostAbsent    HostState = "absent"
	HostStopping  HostState = "stopping"
	HostHolds     HostState = "holds"
	HostDraining  HostState = "draining"
	HostIdle      HostState = "idle"
	HostUnhealthy HostState = "unhealthy"
	HostBehind    HostState = "behind"
	HostServing   HostState = "serving" // it is healthy, but the environment has an alarm
	HostHealthy   HostState = "healthy"
)

// StateOfHost sums up one of the environment's hosts.
func (e Environment) StateOfHost(h HostStatus) HostState {
	switch rolling := e.Latest != nil && e.Latest.State == Running; {
	case h.Unknown:
		return HostUnknown
	case !h.Present:
		return HostAbsent
	case h.Stopping:
		return HostStopping
	case h.Holds:
		return HostHolds
	case h.Remains != "" && !rolling:
		return HostDraining
	case h.Version == "":
		return HostIdle
	case !h.Healthy:
		return HostUnhealthy
	case !h.Current && !rolling:
		return HostBehind
	case len(e.Alarms()) > 0:
		return HostServing
	}
	return HostHealthy
}

// Purpose returns the rollout's action, with the variables that it changes.
func (r Rollout) Purpose() string {
	if len(r.Variables) == 0 {
		return string(r.Action)
	}
	const most = 3
	named := strings.Join(r.Variables[:min(most, len(r.Variables))], ", ")
	if more := len(r.Variables) - most; more > 0 {
		named += fmt.Sprintf(" and %d more", more)
	}
	return string(r.Action) + " for " + named
}

// Pace says in which order the hosts switch.
func (p Plan) Pace() string {
	if p.Policy.Canary == 0 {
		return "all at once"
	}
	return fmt.Sprintf("a canary of %d for %s, then batches of %d",
		p.Policy.Canary, time.Duration(p.Policy.Soak), p.Policy.BatchSize(len(p.Hosts)))
}
