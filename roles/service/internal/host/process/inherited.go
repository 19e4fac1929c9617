// This file describes the processes that the keeper's previous binary left running.

package process

import (
	"slices"
	"sync"
)

// Predecessor describes the processes inherited from the keeper's previous binary. The result found reports whether Run will adopt a process for key.
type Predecessor interface {
	// InheritedPort returns the process's private port.
	InheritedPort(key string) (port int, found bool)
	// InheritedSecrets returns the values that the process has for the named secrets. It leaves out those that it cannot find.
	InheritedSecrets(key string, names []string) (values map[string]string, found bool)
}

// Inherited describes the processes that are still running after the keeper has replaced its binary, and that units adopt. A nil value has no processes.
// It is safe for concurrent use.
type Inherited struct {
	from Predecessor

	mu      sync.Mutex
	healthy []string
}

// NewInherited returns the inherited processes. The parameter healthy lists the keys of the units that were healthy under the previous binary.
func NewInherited(healthy []string, from Predecessor) *Inherited {
	return &Inherited{healthy: slices.Clone(healthy), from: from}
}

// takeHealthy reports whether a unit was healthy when the previous binary handed it over. It reports true only once, since a restarted process must be probed.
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

// secrets returns the values of the named secrets in the inherited process with the given key. It finds nothing if i is nil.
func (i *Inherited) secrets(key string, names []string) (values map[string]string, found bool) {
	if i == nil {
		return nil, false
	}
	return i.from.InheritedSecrets(key, names)
}

// reservePort returns the port of the process that a unit adopts, or else a free one.
func (i *Inherited) reservePort(key string, m Machine) (port int, release func(), err error) {
	if i != nil {
		if port, found := i.from.InheritedPort(key); found {
			return port, func() {}, nil
		}
	}
	return m.ReservePort()
}
