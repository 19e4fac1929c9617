// This file decides whether a metric stayed flat over a long run.

package chaos

import (
	"fmt"
	"slices"
	"time"
)

// Sample is a metric's value at a time since the start.
type Sample struct {
	At    time.Duration
	Value float64
}

// Flat says how much a metric may grow over the measured period and still count as flat. The limit is max(Share*median, Least).
type Flat struct {
	Share, Least float64
}

// Trend summarizes a series after its warm-up.
type Trend struct {
	First, Median, Last float64 // These summarize the samples after the warm-up.
	Growth              float64 // the median slope multiplied by the measured period
	Allowed             float64
}

// Of computes the trend of the samples, and returns an error if it is not flat. It skips the first quarter of the time
// as warm-up. The slope is the median of the slopes between all pairs of samples, so that outliers do not affect it.
func (f Flat) Of(all []Sample) (Trend, error) {
	if len(all) < 2 {
		return Trend{}, fmt.Errorf("%d samples are too few to compute a trend", len(all))
	}
	warm := all[0].At + (all[len(all)-1].At-all[0].At)/4
	counted := all[slices.IndexFunc(all, func(s Sample) bool { return s.At >= warm }):]
	if len(counted) < 10 {
		return Trend{}, fmt.Errorf("%d samples after the warm-up are too few to compute a trend", len(counted))
	}
	var slopes, values []float64
	for i, a := range counted {
		values = append(values, a.Value)
		for _, b := range counted[i+1:] {
			if b.At > a.At {
				slopes = append(slopes, (b.Value-a.Value)/(b.At-a.At).Seconds())
			}
		}
	}
	first, last := counted[0], counted[len(counted)-1]
	t := Trend{First: first.Value, Last: last.Value, Median: median(values), Growth: median(slopes) * (last.At - first.At).Seconds()}
	t.Allowed = max(f.Share*t.Median, f.Least)
	if t.Growth > t.Allowed {
		return t, fmt.Errorf("the value grew by %.1f in %s; the limit is %.1f", t.Growth, (last.At - first.At).Round(time.Second), t.Allowed)
	}
	return t, nil
}

func median(v []float64) float64 {
	slices.Sort(v)
	return (v[(len(v)-1)/2] + v[len(v)/2]) / 2
}
