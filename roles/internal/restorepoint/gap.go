// This file takes the times that cannot be restored out of the periods that a status offers.

package restorepoint

import "time"

// MaxGaps limits the gaps that are remembered and reported.
const MaxGaps = 20

// Gap is a time of which a WAL stream can restore no moment. It is a stored format.
type Gap struct {
	History string `json:"history"`
	// From is the last moment before the gap, and zero if the stream has none.
	From time.Time `json:"from,omitzero"`
	// Until is the first moment after the gap, and zero until a base backup has ended it.
	Until time.Time `json:"until,omitzero"`
	Cause string    `json:"cause"`
	// IsDamage is true if only a download shows the gap, and no listing.
	IsDamage bool `json:"damage,omitempty"`
}

// Overlaps reports whether a period has moments of the gap.
func (g Gap) Overlaps(p Period) bool {
	return g.History == p.History && g.From.Before(p.To) && (g.Until.IsZero() || g.Until.After(p.From))
}

// Without returns the parts of some periods that are in no gap.
func Without(periods []Period, gaps []Gap) []Period {
	for _, g := range gaps {
		var rest []Period
		for _, p := range periods {
			if !g.Overlaps(p) {
				rest = append(rest, p)
				continue
			}
			if !g.From.Before(p.From) {
				rest = append(rest, Period{History: p.History, From: p.From, To: g.From})
			}
			if !g.Until.IsZero() && !g.Until.After(p.To) {
				rest = append(rest, Period{History: p.History, From: g.Until, To: p.To})
			}
		}
		periods = rest
	}
	return periods
}

// OpenGap returns the first gap of a stream that no base backup has ended.
func OpenGap(gaps []Gap, history string) (_ Gap, found bool) {
	for _, g := range gaps {
		if g.History == history && g.Until.IsZero() {
			return g, true
		}
	}
	return Gap{}, false
}
