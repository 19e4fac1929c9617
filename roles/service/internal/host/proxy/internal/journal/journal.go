// Package journal collects the counts and the log lines of one environment until the proxy sends them to the keeper.
package journal

import (
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// These constants limit the rate of the proxy's own messages in an environment's log: at most notesPerWindow in each noteWindow.
const notesPerWindow, noteWindow = 10, 10 * time.Second

// Pending signals that there is something to send to the keeper. It must have a capacity of one.
type Pending chan struct{}

// Signal wakes the reader. It never blocks.
func (p Pending) Signal() {
	select {
	case p <- struct{}{}:
	default:
	}
}

// Journal buffers one environment's request counts and log lines until the proxy sends them to the keeper. It is safe for concurrent use.
type Journal struct {
	Pending

	mu      sync.Mutex
	traffic wire.Traffic
	refused routes.Refusals
	backlog routes.Backlog
	window  time.Time // when the current rate-limit period (noteWindow) began
	noted   int       // the number of Note calls in the current window, including dropped ones
}

// Count records a response's HTTP status, and the latency until its header was sent.
func (j *Journal) Count(status int, took time.Duration) {
	t, bounds := wire.Traffic{Requests: 1, Seconds: took.Seconds()}, wire.LatencyBounds()
	if status >= http.StatusInternalServerError {
		t.Errors = 1
	}
	if i, _ := slices.BinarySearch(bounds[:], t.Seconds); i < len(bounds) {
		t.Within[i] = 1
	}
	j.AddTraffic(t)
}

// AddTraffic adds to the counts.
func (j *Journal) AddTraffic(t wire.Traffic) {
	j.mu.Lock()
	j.traffic.Add(t)
	j.mu.Unlock()
	j.Signal()
}

// AddRequest copies a line of the request log.
func (j *Journal) AddRequest(line []byte) {
	j.mu.Lock()
	j.backlog.Add(routes.Record{Requests: line})
	j.mu.Unlock()
	j.Signal()
}

// Note adds a message from the proxy to the environment's output log. Messages are rate-limited, and excess ones are dropped.
func (j *Journal) Note(version, text string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if time.Since(j.window) >= noteWindow {
		j.window, j.noted = time.Now(), 0
	}
	j.noted++
	if j.noted == notesPerWindow+1 {
		text = fmt.Sprintf("further notes of the proxy are omitted; only %d are shown in %s, and env logs --requests has all of them",
			notesPerWindow, noteWindow)
	}
	if j.noted <= notesPerWindow+1 {
		j.backlog.Add(routes.Record{Notes: []routes.Note{{Version: version, Text: text}}})
		j.Signal()
	}
}

// CountRefusal records that the environment's access rule has rejected peer, which had connected to the private port.
func (j *Journal) CountRefusal(peer netip.Addr) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.refused.Add(routes.Refusals{Count: 1, Peer: peer})
	j.Signal()
}

// TakeRefusals returns the refusals that CountRefusal has recorded, and resets them.
func (j *Journal) TakeRefusals() (r routes.Refusals) {
	j.mu.Lock()
	defer j.mu.Unlock()
	r, j.refused = j.refused, routes.Refusals{}
	return r
}

// TakeTraffic returns the counts and resets them.
func (j *Journal) TakeTraffic() (t wire.Traffic) {
	j.mu.Lock()
	defer j.mu.Unlock()
	t, j.traffic = j.traffic, wire.Traffic{}
	return t
}

// TakeRecords removes and returns the buffered lines of the request log. The caller passes the version of the release that is serving now.
func (j *Journal) TakeRecords(version string) []routes.Record {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.backlog.Take(version)
}
