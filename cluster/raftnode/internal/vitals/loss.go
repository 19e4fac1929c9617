// This file decides whether a daemon loses many more packets than the others.

package vitals

import (
	"fmt"
	"slices"
)

// Permille is a share of packets, in thousandths.
type Permille uint16

// lossy is the packet loss rate at or above which a daemon can be declared sick, and so gives up
// leadership and roles. The value is documented in docs/reference/elections.md.
const lossy Permille = 50

// Loss is a daemon's packet loss rate to the voter that it reaches best. A high rate even to that
// voter shows that the problem is with this daemon's own network.
type Loss struct {
	Least  Permille `cbor:"1,keyasint,omitempty"` // the lowest loss rate during the last Period; 0 until a whole Period has been measured
	Median Permille `cbor:"2,keyasint,omitempty"` // the median loss rate; at least 1, or 0 if nothing has been measured
}

// LossSeries holds the samples of one Period. The zero value is empty.
type LossSeries struct {
	samples []Permille
	missed  int // the number of consecutive failed measurements
}

// Add appends a packet loss sample, from 0 to 1. If the loss stays unknown for half a Period, the series is reset. Shorter
// gaps are ignored, because a lossy network also drops connections, and a new connection needs time to measure its loss.
func (s *LossSeries) Add(share float64, known bool) {
	if !known {
		if s.missed++; s.missed >= samplesPerPeriod/2 {
			*s = LossSeries{}
		}
		return
	}
	s.missed = 0
	s.samples = appendLimited(s.samples, max(1, Permille(share*1000)), samplesPerPeriod)
}

// Loss returns the median of the samples, and also their minimum if they cover a full period.
func (s *LossSeries) Loss() (l Loss) {
	sorted := slices.Sorted(slices.Values(s.samples))
	if len(sorted) > 0 {
		l.Median = sorted[len(sorted)/2]
	}
	if len(sorted) == samplesPerPeriod {
		l.Least = sorted[0]
	}
	return l
}

// lossSymptom describes d's loss of packets, if it is much worse than that of the others.
func lossSymptom(d Daemon, all []Daemon) (reason string, found bool) {
	var others Permille
	for _, other := range all {
		if other.Node != d.Node && other.CanWork {
			others = max(others, other.Vitals.Loss.Median)
		}
	}
	own := d.Vitals.Loss
	if others == 0 || int(own.Least) < max(int(lossy), muchWorse*int(others)) {
		return "", false
	}
	return fmt.Sprintf("it loses %d %% of its packets, and the other daemons at most %d %%", own.Median/10, (others+9)/10), true
}
