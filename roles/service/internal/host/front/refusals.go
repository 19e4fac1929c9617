// This file remembers connections that the proxy has recently refused, if they suggest a wrong setting.

package front

import (
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
)

// refusalsShown is how long refusals are remembered after the last one.
const refusalsShown = 10 * time.Minute

// Refusals describes a series of refused connections with no long pause between them.
type Refusals struct {
	routes.Refusals
	// Until is the time at which the series is forgotten.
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

// Refusals returns the refused clients of an environment's private port, and the refused PROXY headers of the whole host.
func (f *Front) Refusals(environment string) (clients, headers Refusals) {
	f.state.mu.Lock()
	defer f.state.mu.Unlock()
	return f.state.environment(environment).refusedClients, f.state.refusedHeaders
}

// Refused returns a channel that receives a signal after each new refused connection.
func (f *Front) Refused() <-chan struct{} { return f.state.refused }
