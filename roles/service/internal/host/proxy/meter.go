// Counting an environment's requests, errors and latency.

package proxy

import (
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

type meter struct {
	mu      sync.Mutex
	traffic wire.Traffic
}

func (m *meter) add(t wire.Traffic) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.traffic.Add(t)
}

func (m *meter) take() (t wire.Traffic) {
	m.mu.Lock()
	defer m.mu.Unlock()
	t, m.traffic = m.traffic, wire.Traffic{}
	return t
}

// count records the header of an answer.
func (r *Router) count(status int, took time.Duration) {
	t, bounds := wire.Traffic{Requests: 1, Seconds: took.Seconds()}, wire.LatencyBounds()
	if status >= http.StatusInternalServerError {
		t.Errors = 1
	}
	if i, _ := slices.BinarySearch(bounds[:], t.Seconds); i < len(bounds) {
		t.Within[i] = 1
	}
	r.meter.add(t)
	r.hub.markUsed()
}
