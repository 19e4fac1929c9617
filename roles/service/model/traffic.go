// This file defines the statistics of the last hour's requests, as the CLI and the console show them.

package model

import (
	"fmt"
	"time"
)

// Traffic summarises the requests that the proxies of all hosts have served for an environment in the last hour.
type Traffic struct {
	Until    time.Time `json:"until"` // the end of the current minute, by the database's clock
	Requests int64     `json:"requests"`
	Errors   int64     `json:"errors"`  // responses with a status of 500 or above
	Mean     float64   `json:"mean_ms"` // the mean time from a request to its response header
	// P50 is the median latency, rounded up to the upper bound of one of ten histogram buckets. It is omitted if the median exceeds 10 s.
	P50     float64         `json:"p50_ms,omitempty"`
	P95     float64         `json:"p95_ms,omitempty"` // an upper bound for the 95th percentile of the latency, computed like P50
	Minutes []TrafficMinute `json:"minutes"`          // the minutes that had requests, oldest first
}

// TrafficMinute counts the requests of one minute.
type TrafficMinute struct {
	Start    time.Time `json:"start"`
	Requests int64     `json:"requests"`
	Errors   int64     `json:"errors"`
	// Mean is the mean time from a request to its response header.
	Mean float64 `json:"mean_ms,omitempty"`
}

// Counts formats the numbers of requests and errors for display.
func (t Traffic) Counts() string {
	return fmt.Sprintf("%s, %s (%.1f%%)", counted(t.Requests, "request"), counted(t.Errors, "error"), 100*float64(t.Errors)/float64(max(1, t.Requests)))
}

// Latency formats the mean and the percentiles for display.
func (t Traffic) Latency() string {
	within := func(millis float64) string {
		if millis == 0 {
			return "over 10 s"
		}
		return fmt.Sprintf("within %g ms", millis)
	}
	return fmt.Sprintf("mean %.1f ms, p50 %s, p95 %s", t.Mean, within(t.P50), within(t.P95))
}

func counted(n int64, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprint(n, " ", noun)
}
