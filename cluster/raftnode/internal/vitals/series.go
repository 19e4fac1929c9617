// This file keeps the recent samples of one latency.

package vitals

import (
	"cmp"
	"slices"
	"time"
)

const (
	// Period is how long a daemon must be slow before it is declared sick, so that it gives up leadership and roles.
	Period = 30 * time.Second
	// Interval is the time between two samples.
	Interval = time.Second

	samplesPerPeriod = int(Period / Interval)
	// smoothing is the number of samples of which the median is taken, so that a single outlier changes nothing.
	smoothing = 5
)

// Range holds the best, worst and median values of a smoothed latency during the last Period.
type Range struct {
	Best  time.Duration `cbor:"1,keyasint"` // 0 until a whole Period has been measured
	Worst time.Duration `cbor:"2,keyasint"` // 0 if nothing has been measured
	// Median is 0 if nothing has been measured.
	Median time.Duration `cbor:"3,keyasint,omitempty"`
}

// usual returns the median latency, or the worst if no median is known. It is the baseline for judging
// other daemons. The median is preferred because a busy daemon has brief latency spikes.
func (r Range) usual() time.Duration { return cmp.Or(r.Median, r.Worst) }

// Series holds the samples of one Period. The zero value is empty.
type Series struct {
	recent   []time.Duration
	smoothed []time.Duration
	missed   int // the number of consecutive failed measurements
}

// Add appends a latency sample; 0 means that the measurement has failed. Several failures in a row count as an outage instead of slowness, and clear the
// series.
func (s *Series) Add(sample time.Duration) {
	if sample <= 0 {
		if s.missed++; s.missed >= smoothing {
			*s = Series{}
		}
		return
	}
	s.missed = 0
	s.recent = appendLimited(s.recent, sample, smoothing)
	median := slices.Sorted(slices.Values(s.recent))[len(s.recent)/2]
	s.smoothed = appendLimited(s.smoothed, median, samplesPerPeriod)
}

func appendLimited[T time.Duration | Permille](list []T, sample T, limit int) []T {
	if len(list) == limit {
		list = slices.Delete(list, 0, 1)
	}
	return append(list, sample)
}

// Typical returns the newest smoothed sample, or 0.
func (s *Series) Typical() time.Duration {
	if len(s.smoothed) == 0 {
		return 0
	}
	return s.smoothed[len(s.smoothed)-1]
}

// Range returns the best, worst and median latency of the series.
func (s *Series) Range() (r Range) {
	if len(s.smoothed) > 0 {
		sorted := slices.Sorted(slices.Values(s.smoothed))
		r.Median, r.Worst = sorted[len(sorted)/2], sorted[len(sorted)-1]
	}
	if len(s.smoothed) == samplesPerPeriod {
		r.Best = slices.Min(s.smoothed)
	}
	return r
}
