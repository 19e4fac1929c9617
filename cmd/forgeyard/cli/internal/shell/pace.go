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
	// PollPatience is how long a command that follows goes on when no daemon answers: longer than a failover.
	PollPatience = time.Minute
	// SilentFor is how long a run may stand still before people are told why.
	SilentFor = 2 * time.Second
)

// Pace is the rhythm of looking at a run: slower when an answer takes long, and patient through a failover.
type Pace struct {
	Next     time.Duration // until the next look
	answered time.Time
}

func NewPace() *Pace { return &Pace{Next: pollInterval, answered: time.Now()} }

// Look reads once. A read that failed is not ok, and an error only when waiting will not help.
func (p *Pace) Look(ctx context.Context, read func() error) (ok bool, err error) {
	began := time.Now()
	err = read()
	switch {
	case err == nil:
		p.answered, p.Next = time.Now(), max(pollInterval, 5*time.Since(began))
		return true, nil
	case ctx.Err() != nil:
		return false, ctx.Err()
	case !worthWaiting(err) || time.Since(p.answered) > PollPatience:
		return false, err
	}
	return false, nil
}

// worthWaiting tells an outage, which ends, from an answer, which does not change.
func worthWaiting(err error) bool {
	var failed *client.Error
	return errors.As(err, &failed) && (failed.Status == 0 || failed.Status >= 500)
}
