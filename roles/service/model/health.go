// Whether an environment serves its users.

package model

import "slices"

// HealthState says how well a live environment serves.
type HealthState string

// The states of a live environment, from best to worst.
const (
	Healthy  HealthState = "healthy"
	Degraded HealthState = "degraded" // it serves, but not with all its hosts or processes
	Failing  HealthState = "failing"  // most of its requests fail
	Down     HealthState = "down"     // no host is known to serve it
)

// EnvironmentHealth is the judgement that doctor, the notifications and the metrics also present.
type EnvironmentHealth struct {
	State    HealthState `json:"state"`
	Problems []Problem   `json:"problems,omitempty"` // the most urgent first; a healthy environment can have some, such as a failed backup
}

// Problem is one thing that is wrong with an environment.
type Problem struct {
	Code   string `json:"code"` // of doctor's finding
	Detail string `json:"detail"`
	Fix    string `json:"fix,omitempty"`
}

// HealthState returns "" if the environment is not meant to run anything. For the answer of an earlier release's daemon, which
// has no Health, it only tells whether all hosts serve.
func (e Environment) HealthState() HealthState {
	falters := func(h HostStatus) bool { return !h.Present || !h.Current || !h.Healthy }
	switch {
	case e.Health != nil:
		return e.Health.State
	case e.Live == nil || e.Live.Action == Stop:
		return ""
	case len(e.Hosts) == 0 || slices.ContainsFunc(e.Hosts, falters):
		return Degraded
	}
	return Healthy
}

// Outage returns the reason why the environment is down or failing, or nil.
func (e Environment) Outage() *Problem {
	if state := e.HealthState(); (state == Down || state == Failing) && len(e.Health.Problems) > 0 {
		return &e.Health.Problems[0]
	}
	return nil
}
