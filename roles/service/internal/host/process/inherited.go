// What the keeper's last binary has left running.

package process

import (
	"slices"
	"sync"
)

// Inherited describes the processes that units adopt after the keeper has replaced its binary. A nil value has none.
// It is safe for concurrent use.
type Inherited struct {
	port func(key string) (port int, found bool)

	mu      sync.Mutex
	healthy []string
}

// NewInherited takes the keys of the units that were healthy, and a function that finds the private port of a unit's process.
func NewInherited(healthy []string, port func(key string) (port int, found bool)) *Inherited {
	return &Inherited{healthy: slices.Clone(healthy), port: port}
}

// takeHealthy reports whether a unit was left healthy. It reports true only once, since a restarted process must be probed.
func (i *Inherited) takeHealthy(key string) bool {
	if i == nil {
		return false
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	was := slices.Contains(i.healthy, key)
	i.healthy = slices.DeleteFunc(i.healthy, func(other string) bool { return other == key })
	return was
}

// reservePort returns the port of the process that a unit adopts, or else a free one.
func (i *Inherited) reservePort(key string, m Machine) (port int, release func(), err error) {
	if i != nil {
		if port, found := i.port(key); found {
			return port, func() {}, nil
		}
	}
	return m.ReservePort()
}
