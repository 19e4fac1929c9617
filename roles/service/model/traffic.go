// The last hour's requests, as the CLI and the console show them.

package model

import (
	"fmt"
	"time"
)

// Traffic is what the proxies of all hosts have answered for an environment in the last hour.
type Traffic struct {
	Until    time.Time `json:"until"` // the end of the present minute, by the database's clock
	Requests int64     `json:"requests"`
	Errors   int64     `json:"errors"`  // answers of 500 and above
	Mean     float64   `json:"mean_ms"` // from a request to the header of its answer
	// P50 is a time within which half of the requests were answered. It is one of ten bounds, and absent above 10 s.
	P50     float64         `json:"p50_ms,omitempty"`
	P95     float64         `json:"p95_ms,omitempty"` // the same for 95 % of the requests
	Minutes []TrafficMinute `json:"minutes"`          // those with a request, oldest first
}

// TrafficMinute counts the requests of one minute.
type TrafficMinute struct {
	Start    time.Time `json:"start"`
	Requests int64     `json:"requests"`
	Errors   int64     `json:"errors"`
}

// Counts returns the requests and the errors in words.
func (t Traffic) Counts() string {
	return fmt.Sprintf("%s, %s (%.1f%%)", counted(t.Requests, "request"), counted(t.Errors, "error"), 100*float64(t.Errors)/float64(max(1, t.Requests)))
}

// Latency returns the latency in words.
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
