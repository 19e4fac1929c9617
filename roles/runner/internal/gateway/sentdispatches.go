// This file tracks the job offers (dispatches) that an agent has not answered yet, so that each is sent only once on a connection.

package gateway

import (
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
)

// dispatchColumns holds job offers (dispatches) as SQL array parameters.
type dispatchColumns struct {
	leases              []leaseID
	generations, epochs []int64
}

// sentDispatches records the job offers (dispatches) that were sent on one agent connection and not answered yet. A new connection starts with none, so all
// open offers are sent again. The zero value is ready.
type sentDispatches struct {
	mu      sync.Mutex
	byLease map[string]sentDispatch
}

type sentDispatch struct {
	id                leaseID
	generation, epoch int64
	at                time.Time
}

func (s *sentDispatches) add(o *wire.Offer, at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byLease == nil {
		s.byLease = map[string]sentDispatch{}
	}
	s.byLease[o.Lease] = sentDispatch{parseLease(o.Lease), int64(o.Generation), int64(o.Epoch), at}
}

// answered removes a job offer from the set of sent offers, once the agent has replied. The offer will
// be sent again if the database still lists it as unanswered.
func (s *sentDispatches) answered(lease string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.byLease, lease)
}

// unanswered appends the job offers that still await an agent's reply to the SQL parameters in `into`.
// It forgets offers older than `since`, so that they will be sent again.
func (s *sentDispatches) unanswered(since time.Time, into *dispatchColumns) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for lease, o := range s.byLease {
		if o.at.Before(since) {
			delete(s.byLease, lease)
			continue
		}
		into.leases = append(into.leases, o.id)
		into.generations, into.epochs = append(into.generations, o.generation), append(into.epochs, o.epoch)
	}
}
