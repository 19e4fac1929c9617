// This file rate-limits the logging of refusals, so that a peer that keeps retrying cannot fill the log.

package transport

import (
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/transport/pki"
)

const (
	// refusalLogInterval is the minimum time between two log lines for the same peer and reason.
	refusalLogInterval = 10 * time.Second
	// maxLoggedRefusals limits how many distinct refusals are logged and remembered per refusalLogInterval.
	// The limit is needed because a peer without a valid certificate can claim any name.
	maxLoggedRefusals = 256
)

type refusalKey struct {
	peer   pki.Subject
	code   Code
	byPeer bool
}

// refusalLog records which refusals were logged recently. The zero value is ready to use.
type refusalLog struct {
	mu         sync.Mutex
	logged     map[refusalKey]time.Time
	suppressed int
}

// note reports whether a refusal should be logged now. If so, it also returns how many refusals of any peer were
// suppressed since the last log line.
func (l *refusalLog) note(k refusalKey, now time.Time) (suppressed int, say bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.logged == nil {
		l.logged = map[refusalKey]time.Time{}
	}
	if len(l.logged) >= maxLoggedRefusals {
		for k, at := range l.logged {
			if now.Sub(at) >= refusalLogInterval {
				delete(l.logged, k)
			}
		}
	}
	at, known := l.logged[k]
	if known && now.Sub(at) < refusalLogInterval || !known && len(l.logged) >= maxLoggedRefusals {
		l.suppressed++
		return 0, false
	}
	l.logged[k] = now
	suppressed, l.suppressed = l.suppressed, 0
	return suppressed, true
}
