// This file records the proxy's recent connection refusals that may be caused by a misconfiguration.

package front

import (
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
)

// refusalsShown is how long a series of refused connections is still reported after the last refusal.
const refusalsShown = 10 * time.Minute

// Refusals describes a series of refused connections with no long pause between them.
type Refusals struct {
	routes.Refusals
	// Until is the time at which this record of refused connections expires.
	Until time.Time
}

func (r *Refusals) add(later routes.Refusals, changed chan<- struct{}) {
	if later.Count == 0 {
		return
	}
	if time.Now().After(r.Until) {
		r.Count = 0
	}
	r.Add(later)
	r.Until = time.Now().Add(refusalsShown)
	select {
	case changed <- struct{}{}:
	default:
	}
}

// Refusals returns the proxy's statistics of rejected connections. "clients" covers clients rejected at the
// environment's private port. "headers" covers PROXY protocol headers rejected at any port of the host.
func (f *Front) Refusals(environment string) (clients, headers Refusals) {
	f.state.mu.Lock()
	defer f.state.mu.Unlock()
	return f.state.environment(environment).refusedClients, f.state.refusedHeaders
}

// Refused returns a channel that receives a signal after each new refused connection.
func (f *Front) Refused() <-chan struct{} { return f.state.refused }
