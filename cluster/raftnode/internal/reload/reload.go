// Package reload changes the timers of the running Raft library.
package reload

import (
	"errors"
	"reflect"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/adaptive"
)

var errFixedLease = errors.New("the leader's lease cannot be changed in this version of the Raft library")

// Timers gives the library new timers. Only one goroutine may call it.
//
// ReloadConfig cannot change the lease, and a leader that wakes from a pause longer than its lease steps down however
// patient its followers are. The library reads all three timers from its stored configuration at every use, so they
// are replaced there. The lease decides only when a leader steps down; no read or write relies on it.
func Timers(r *raft.Raft, t adaptive.Timers) error {
	if stored := storedConfig(r); stored != nil {
		if config, ok := stored.Load().(raft.Config); ok {
			config.HeartbeatTimeout = t.Heartbeat
			config.ElectionTimeout = t.Election
			config.LeaderLeaseTimeout = t.Lease
			stored.Store(config)
			return nil
		}
	}
	// An embedder has built with a version of the library that stores its configuration differently.
	config := r.ReloadableConfig()
	config.HeartbeatTimeout = t.Heartbeat
	config.ElectionTimeout = t.Election
	return errors.Join(errFixedLease, r.ReloadConfig(config))
}

// storedConfig returns the unexported field that holds the library's configuration, or nil if there is no such field.
func storedConfig(r *raft.Raft) *atomic.Value {
	field := reflect.ValueOf(r).Elem().FieldByName("conf")
	if !field.IsValid() || field.Type() != reflect.TypeFor[atomic.Value]() {
		return nil
	}
	return (*atomic.Value)(field.Addr().UnsafePointer())
}
