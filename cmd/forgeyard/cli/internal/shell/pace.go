// The pace at which a command asks again while it waits.

package shell

import (
	"context"
	"errors"
	"time"

	"github.com/forgeyard/forgeyard/roles/client"
)

const (
	pollInterval = 300 * time.Millisecond
	firstPause   = 10 * time.Millisecond
	// PollPatience is how long a command that follows goes on when no daemon answers: longer than a failover.
	PollPatience = time.Minute
	// SilentFor is how long a run may stand still before people are told why.
	SilentFor = 2 * time.Second
)

// Pace is the rhythm of looking at a run: slower when an answer takes long, and patient through a failover.
type Pace struct {
	Next     time.Duration // until the next look
	Hold     time.Duration // for which a read may ask the daemon to hold its answer back
	answered time.Time
	began    time.Time // only of a quick pace
}

func NewPace() *Pace { return &Pace{Next: pollInterval, answered: time.Now()} }

// NewQuickPace begins with short pauses, so that a wait of a second is not made a third longer by its last pause.
func NewQuickPace() *Pace { return &Pace{Next: firstPause, answered: time.Now(), began: time.Now()} }

// NewHeldPace is a quick pace for reads that wait in the daemon, for as long as Hold says.
func NewHeldPace() *Pace {
	p := NewQuickPace()
	p.Hold = pollInterval
	return p
}

// pauseAfter returns the pause that follows a successful read. A read that the daemon has held back has had its pause.
func (p *Pace) pauseAfter(took time.Duration) time.Duration {
	if p.Hold > 0 && took >= p.Hold {
		return took - p.Hold
	}
	rest := 5 * took // spares a busy daemon
	if !p.began.IsZero() {
		rest = min(rest, time.Since(p.began)/2) // but one slow read must not double a short wait
	}
	return max(p.interval(), rest)
}

func (p *Pace) interval() time.Duration {
	if p.began.IsZero() {
		return pollInterval
	}
	return min(pollInterval, firstPause+time.Since(p.began)/20)
}

// Look reads once. A read that failed is not ok, and an error only when waiting will not help.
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

// WorthWaiting tells an outage, which ends, from an answer, which does not change.
func WorthWaiting(err error) bool {
	var failed *client.Error
	return errors.As(err, &failed) && (failed.Status == 0 || failed.Status >= 500)
}
