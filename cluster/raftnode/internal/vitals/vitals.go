// Package vitals decides which daemon is sick, meaning much slower than the others, from the
// latencies and the packet loss that all daemons have measured. It is pure.
package vitals

import (
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
)

// A daemon can be declared sick (too slow to lead or own roles) only if a latency exceeds
// one of these limits. docs/reference/elections.md lists them.
const (
	slowDisk     = 250 * time.Millisecond
	slowPostgres = 50 * time.Millisecond
	slowLinks    = 100 * time.Millisecond
	// muchWorse is the factor by which a daemon's best latency must exceed the others' median latency before it is declared sick.
	muchWorse = 5
)

// Vitals are a daemon's latencies and its packet loss during the last Period.
type Vitals struct {
	Disk     Range `cbor:"1,keyasint"` // the latency of an fsync
	Postgres Range `cbor:"2,keyasint"` // the latency of a small write
	Links    Range `cbor:"3,keyasint"` // the round-trip time to the nearest other voter
	Loss     Loss  `cbor:"4,keyasint,omitzero"`
}

// Daemon holds the health measurements of a Raft voter that has sent a report recently.
type Daemon struct {
	Node    fsm.NodeID
	Vitals  Vitals
	CanWork bool // whether it could lead and run roles
}

// Diagnosis names the daemon that is much slower than the others, and gives the reason. It is zero if there is no such daemon.
type Diagnosis struct {
	Node   fsm.NodeID `cbor:"1,keyasint"`
	Reason string     `cbor:"2,keyasint"`
}

type measure struct {
	name string
	slow time.Duration
	of   func(Vitals) Range
}

func measures() []measure {
	return []measure{
		{"an fsync", slowDisk, func(v Vitals) Range { return v.Disk }},
		{"a write to PostgreSQL", slowPostgres, func(v Vitals) Range { return v.Postgres }},
		{"a round trip to the nearest voter", slowLinks, func(v Vitals) Range { return v.Links }},
	}
}

// Diagnose returns the sick daemon, if any. A daemon is sick if it has been slow for a whole Period, and is much slower
// than every other working daemon. No daemon is sick if several are slow, or if no other daemon could do its work.
func Diagnose(daemons []Daemon) Diagnosis {
	var sick []Diagnosis
	for _, d := range daemons {
		if reason, found := symptom(d, daemons); found {
			sick = append(sick, Diagnosis{Node: d.Node, Reason: reason})
		}
	}
	if len(sick) != 1 {
		return Diagnosis{}
	}
	return sick[0]
}

// symptom describes the first latency measurement in which d is much slower than the other daemons, if there is one.
func symptom(d Daemon, all []Daemon) (reason string, found bool) {
	for _, m := range measures() {
		var others time.Duration
		for _, other := range all {
			if other.Node != d.Node && other.CanWork {
				others = max(others, m.of(other.Vitals).usual())
			}
		}
		if own := m.of(d.Vitals).Best; others > 0 && own >= max(m.slow, muchWorse*others) {
			return fmt.Sprintf("%s takes %s, and usually at most %s on the other daemons", m.name, rounded(own), rounded(others)), true
		}
	}
	return lossSymptom(d, all)
}

func rounded(d time.Duration) time.Duration { return max(time.Millisecond, d.Round(time.Millisecond)) }
