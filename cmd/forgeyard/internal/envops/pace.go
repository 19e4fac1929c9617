// This file decides how often a waiting command polls.

package envops

import (
	"context"
	"errors"
	"time"

	"github.com/forgeyard/forgeyard/roles/client"
)

const (
	pollInterval = 300 * time.Millisecond
	firstPause   = 10 * time.Millisecond
	// PollPatience is how long a command keeps polling while no daemon answers. It is longer than a failover.
	PollPatience = time.Minute
)

// Pace controls the polling interval. It slows down when responses are slow, and keeps polling through a failover.
type Pace struct {
	Next     time.Duration // the pause before the next poll
	Hold     time.Duration // how long a read may ask the daemon to delay its response
	answered time.Time
	began    time.Time // when polling began; set only if polling starts with short intervals
}

// NewPace returns a Pace with a steady interval.
func NewPace() *Pace { return &Pace{Next: pollInterval, answered: time.Now()} }

// NewQuickPace returns a Pace that starts with short intervals, so that polling adds little delay to a wait of about a second.
func NewQuickPace() *Pace { return &Pace{Next: firstPause, answered: time.Now(), began: time.Now()} }

// NewHeldPace is like NewQuickPace, but for long polling: the daemon may hold each request for up to Hold.
func NewHeldPace() *Pace {
	p := NewQuickPace()
	p.Hold = pollInterval
	return p
}

// pauseAfter returns how long to wait before polling again. The longer the last successful poll took, the longer
// the pause. Time that the daemon deliberately spent holding a long poll does not count.
func (p *Pace) pauseAfter(took time.Duration) time.Duration {
	if p.Hold > 0 && took >= p.Hold {
		return took - p.Hold
	}
	rest := 5 * took // Pause longer after a slow read, to reduce the load on a busy daemon.
	if !p.began.IsZero() {
		rest = min(rest, time.Since(p.began)/2) // Pause for at most half of the time waited so far, so that one slow read does not double a short wait.
	}
	return max(p.interval(), rest)
}

func (p *Pace) interval() time.Duration {
	if p.began.IsZero() {
		return pollInterval
	}
	return min(pollInterval, firstPause+time.Since(p.began)/20)
}

// Look polls once. ok is false if the read failed, and err is set only if further waiting will not help.
func (p *Pace) Look(ctx context.Context, read func() error) (ok bool, err error) {
	began := time.Now()
	err = read()
	switch {
	case err == nil:
		p.answered, p.Next = time.Now(), p.pauseAfter(time.Since(began))
		return true, nil
	case ctx.Err() != nil:
		return false, ctx.Err()
	case !WorthWaiting(err) || time.Since(p.answered) > PollPatience:
		return false, err
	}
	p.Next = max(p.Next, pollInterval)
	return false, nil
}

// WorthWaiting reports whether err is a temporary outage, as opposed to a final answer.
func WorthWaiting(err error) bool {
	var failed *client.Error
	return errors.As(err, &failed) && (failed.Status == 0 || failed.Status >= 500)
}
