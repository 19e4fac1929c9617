// This file implements a lock for each agent.

package gateway

import (
	"context"
	"sync"
)

// agentLocks provides one lock per agent. A lock exists only while it is in use. The zero value is ready to use.
type agentLocks struct {
	mu      sync.Mutex
	byAgent map[string]*agentLock
}

type agentLock struct {
	free  chan struct{} // holds a token while the lock is free
	users int           // the number of goroutines that hold or wait for the lock
}

// lock acquires the agent's lock, or fails when ctx is done. The caller must call leave.
func (d *agentLocks) lock(ctx context.Context, agent string) (leave func(), err error) {
	d.mu.Lock()
	if d.byAgent == nil {
		d.byAgent = map[string]*agentLock{}
	}
	x := d.byAgent[agent]
	if x == nil {
		x = &agentLock{free: make(chan struct{}, 1)}
		x.free <- struct{}{}
		d.byAgent[agent] = x
	}
	x.users++
	d.mu.Unlock()
	select {
	case <-x.free:
		return func() {
			x.free <- struct{}{}
			d.release(agent, x)
		}, nil
	case <-ctx.Done():
		d.release(agent, x)
		return nil, ctx.Err()
	}
}

func (d *agentLocks) release(agent string, x *agentLock) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if x.users--; x.users == 0 {
		delete(d.byAgent, agent)
	}
}
