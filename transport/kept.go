// This file keeps the streams of completed calls for reuse by later calls.

package transport

import "sync"

// maxIdleStreams limits the idle streams that one connection keeps for reuse. Each uses resources at
// both ends, including a blocked goroutine on the server.
const maxIdleStreams = 4

// idleStreams holds the call streams of one connection that are available for reuse. Each peer makes several calls a
// second, and a new stream for each would cost a goroutine and extra packets to open and close it. Idle streams are
// closed with their connection. The zero value is ready to use.
type idleStreams struct {
	mu   sync.Mutex
	idle []*Stream
}

// take removes and returns an idle stream of the given message family, or returns nil if there is none.
func (k *idleStreams) take(fam Family) *Stream {
	k.mu.Lock()
	defer k.mu.Unlock()
	for i, s := range k.idle {
		if s.fam == fam {
			last := len(k.idle) - 1
			k.idle[i], k.idle[last] = k.idle[last], nil
			k.idle = k.idle[:last]
			return s
		}
	}
	return nil
}

// put adds a stream, and returns false if the limit has been reached.
func (k *idleStreams) put(s *Stream) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.idle) >= maxIdleStreams {
		return false
	}
	k.idle = append(k.idle, s)
	return true
}
