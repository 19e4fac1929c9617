// This file describes whether an environment is serving its users.

package model

// HealthState says how well a live environment is working.
type HealthState string

// These are the health states, from best to worst.
const (
	Healthy  HealthState = "healthy"
	Degraded HealthState = "degraded" // it serves, but some of its hosts or processes do not
	Failing  HealthState = "failing"  // most of its requests fail
	Down     HealthState = "down"     // no host is known to serve it
)

// EnvironmentHealth says how well an environment works and what is wrong with it. `forgeyard cluster doctor`, the notifications
// and the metrics all use this assessment.
type EnvironmentHealth struct {
	State HealthState `json:"state"`
	// Problems are sorted with the most urgent first. Even a healthy environment can have some, such as a failed
	// backup.
	Problems []Problem `json:"problems,omitempty"`
	// Alarms lists the topics, such as service, hosts or backup, whose alarm is open or about to be raised. An alarm
	// stays open until the recovery has lasted for a while, so State may be healthy meanwhile.
	Alarms []string `json:"alarms,omitempty"`
	// Requests and Errors count the latest requests of the live revision, and those that have failed. They are absent
	// unless at least one in twenty has failed.
	Requests int64 `json:"requests,omitempty"`
	Errors   int64 `json:"errors,omitempty"`
}

// Problem is one thing that is wrong with an environment.
type Problem struct {
	Code   string `json:"code"` // the code under which `forgeyard cluster doctor` reports the problem
	Detail string `json:"detail"`
	Fix    string `json:"fix,omitempty"`
}

// HealthState returns the environment's health, or "" if it is not meant to run anything.
func (e Environment) HealthState() HealthState {
	if e.Health == nil {
		return ""
	}
	return e.Health.State
}

// Alarms returns the topics of the environment's alarms. While there are any, people must not be told that it is well.
func (e Environment) Alarms() []string {
	if e.Health == nil {
		return nil
	}
	return e.Health.Alarms
}

// Outage returns the reason why the environment is down or failing, or nil.
func (e Environment) Outage() *Problem {
	if state := e.HealthState(); (state == Down || state == Failing) && len(e.Health.Problems) > 0 {
		return &e.Health.Problems[0]
	}
	return nil
}
