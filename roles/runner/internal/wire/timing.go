// This file defines the timers of the protocol.

package wire

import (
	"time"
)

// Timing holds the durations of the lease protocol. Zero fields take the defaults.
type Timing struct {
	LeaseTTL  time.Duration // how long a heartbeat extends a lease; default 60 s
	Heartbeat time.Duration // the interval between heartbeats; default 10 s
	Margin    time.Duration // how long before its own deadline an agent kills a job; default 5 s
	Retry     time.Duration // how often an unanswered acceptance or report is resent; default 2 s
	Poll      time.Duration // how often a daemon with agents polls for dispatches; default 1 s
	Claim     time.Duration // how long an offer may stay unanswered before it is resent; default 5 s
	Request   time.Duration // the timeout of one request or database call; default 5 s
	Blind     time.Duration // how long a daemon that cannot reach the database keeps its agents connected; default 5 s
	Still     time.Duration // how long an attempt may show no progress (see Progress); default 25 s
	Transfer  time.Duration // the timeout for fetching all inputs, and again for storing all outputs; default 1 h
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
