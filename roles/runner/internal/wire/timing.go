// This file defines the timers of the protocol.

package wire

import (
	"time"
)

// Timing holds the durations of the lease protocol. Zero fields take the defaults.
type Timing struct {
	LeaseTTL  time.Duration // 60 s; how long a heartbeat extends a lease
	Heartbeat time.Duration // 10 s
	Margin    time.Duration // 5 s; how long before its own deadline an agent kills a job
	Retry     time.Duration // 2 s; how often an unanswered acceptance or report is resent
	Poll      time.Duration // 1 s; how often a daemon with agents polls for dispatches
	Claim     time.Duration // 5 s; how long an offer may stay unanswered before it is resent
	Request   time.Duration // 5 s; the timeout of one request or database call
	Blind     time.Duration // 5 s; how long a daemon that cannot reach the database keeps the links of its agents
	Still     time.Duration // 25 s; how long an attempt may show no progress; see Progress
	Transfer  time.Duration // 1 h; the timeout for fetching all inputs, and again for storing all outputs
}

// WithDefaults fills the zero fields.
func (t Timing) WithDefaults() Timing {
	for _, d := range []struct {
		v *time.Duration
		d time.Duration
	}{
		{&t.LeaseTTL, time.Minute}, {&t.Heartbeat, 10 * time.Second}, {&t.Margin, 5 * time.Second}, {&t.Retry, 2 * time.Second},
		{&t.Poll, time.Second}, {&t.Claim, 5 * time.Second}, {&t.Request, 5 * time.Second}, {&t.Blind, 5 * time.Second}, {&t.Still, 25 * time.Second},
		{&t.Transfer, time.Hour},
	} {
		if *d.v <= 0 {
			*d.v = d.d
		}
	}
	return t
}

// LogFlushInterval is how long an agent buffers output before it sends a partial chunk.
const LogFlushInterval = 500 * time.Millisecond
