// This file predicts what the loss of machines does to PostgreSQL, the artifact store and the applications.

package diagnosis

import (
	"fmt"
	"slices"
)

// Impact is how the loss of machines affects one part of the fleet.
type Impact string

// These are the possible impacts.
const (
	ImpactNone     Impact = "none"
	ImpactUnknown  Impact = "unknown"
	ImpactDegraded Impact = "degraded" // the part keeps working with fewer machines, possibly after a failover
	ImpactIndirect Impact = "indirect" // the environment runs, but another one that it depends on does not work
	ImpactDown     Impact = "down"
)

// Effect is an impact with its reason.
type Effect struct {
	Impact Impact `json:"impact"`
	Reason string `json:"reason"`
}

// EnvironmentEffect describes how the loss of some machines would affect a live environment.
type EnvironmentEffect struct {
	Name string `json:"name"`
	Effect
	Obstacle string `json:"obstacle,omitempty"` // why a deployment to it would be refused
}

// Effects holds the predicted effects of losing machines on everything other than the Raft quorum.
type Effects struct {
	PostgreSQL   Effect              `json:"postgresql"`
	Store        Effect              `json:"store"`
	Environments []EnvironmentEffect `json:"environments,omitempty"` // the affected environments
	Unexamined   string              `json:"unexamined,omitempty"`   // why the environments could not be examined
	// Replication is absent if PostgreSQL does not answer.
	Replication *Replication `json:"replication,omitempty"`
	// Unplaced lists the IP addresses of PostgreSQL and the artifact store that no daemon or host has reported as its
	// own. They are outside the fleet, or on a machine whose addresses the daemons do not know.
	Unplaced []string `json:"unplaced,omitempty"`
	// OneMachine is true if several daemons share one machine. The prediction is then about their processes alone.
	OneMachine bool `json:"one_machine,omitempty"`
}

// Replication describes the current PostgreSQL primary and standbys. It is used to predict what losing some machines would do.
type Replication struct {
	Streaming    int      `json:"streaming"`         // Streaming is the number of standbys that follow the primary.
	Missing      []string `json:"missing,omitempty"` // Missing lists the standbys in the connection string that do not follow the primary.
	LosesPrimary bool     `json:"loses_primary"`     // LosesPrimary reports that the primary is on one of the lost machines.
}

// Placement is where the services run at one moment.
type Placement struct {
	Hosts map[string]string // the private address of each host by its name; "" if it has none
	// Present lists the hosts that are connected.
	Present []string
	// Without returns the environments that the loss of the named hosts affects.
	Without func(hosts []string) []EnvironmentEffect
	// Disks lists the hosts' disks for which the fleet sends a notification when space runs low.
	Disks []HostDisk
}

// HostDisk is a file system of a host that is connected.
type HostDisk struct {
	Host       string
	ID         string // see Space.ID
	Size, Free uint64 // in bytes
	Low        bool
}

// Outage reports whether an environment, PostgreSQL or the artifact store would be down. e may be nil.
func (e *Effects) Outage() bool {
	return e != nil && (e.stopsFleet() || slices.ContainsFunc(e.Environments, func(env EnvironmentEffect) bool { return env.Impact == ImpactDown }))
}

func (e *Effects) stopsFleet() bool {
	return e.PostgreSQL.Impact == ImpactDown || e.Store.Impact == ImpactDown
}

// OneMachineNote says what a prediction with Effects.OneMachine leaves out.
const OneMachineNote = "All daemons run on one machine, so the loss of that machine stops the fleet."

// Sentences describes the result in sentences, the worst first.
func (w WhatIf) Sentences() []string {
	e := w.Effects
	if e == nil {
		return append(w.quorumSentences(), "Services, PostgreSQL and the artifact store were not examined.")
	}
	verbs := map[Impact]string{
		ImpactDown: "would be DOWN", ImpactIndirect: "would FAIL", ImpactDegraded: "would be degraded",
		ImpactUnknown: "may be affected", ImpactNone: "is not affected",
	}
	byImpact := map[Impact][]string{}
	add := func(name string, effect Effect) {
		byImpact[effect.Impact] = append(byImpact[effect.Impact], fmt.Sprintf("%s %s: %s.", name, verbs[effect.Impact], effect.Reason))
	}
	for _, env := range e.Environments {
		add(env.Name, env.Effect)
	}
	add("PostgreSQL", e.PostgreSQL)
	add("The artifact store", e.Store)
	if e.Unexamined != "" {
		add("Environments", Effect{ImpactUnknown, e.Unexamined})
	} else if len(e.Environments) == 0 {
		byImpact[ImpactNone] = append(byImpact[ImpactNone], "No environment is affected.")
	}
	if e.OneMachine {
		byImpact[ImpactNone] = append(byImpact[ImpactNone], OneMachineNote)
	}
	return slices.Concat(byImpact[ImpactDown], byImpact[ImpactIndirect], w.quorumSentences(),
		byImpact[ImpactDegraded], byImpact[ImpactUnknown], byImpact[ImpactNone], w.deploymentSentences())
}

func (w WhatIf) deploymentSentences() (sentences []string) {
	if !w.QuorumHolds || w.Effects.stopsFleet() {
		return []string{"Deployments would stop. The other hosts keep their services running."}
	}
	for _, env := range w.Effects.Environments {
		if env.Obstacle != "" {
			sentences = append(sentences, fmt.Sprintf("A deployment to %s would be refused: %s.", env.Name, env.Obstacle))
		}
	}
	if sentences == nil && w.Effects.Unexamined == "" {
		return []string{"Deployments go on."}
	}
	return sentences
}
