// This file describes the processes that the keeper's previous binary left running.

package process

import (
	"slices"
	"sync"
)

// Predecessor describes the processes that a keeper inherits when its binary is replaced. Each method
// looks a process up by its key, and reports whether there is such a process to adopt.
type Predecessor interface {
	// InheritedPort returns the process's private port.
	InheritedPort(key string) (port int, found bool)
	// InheritedSecrets returns the values of the named secrets in the running process that key identifies. Secrets that cannot be found are omitted.
	InheritedSecrets(key string, names []string) (values map[string]string, found bool)
}

// Inherited describes the processes that kept running while the keeper replaced its binary. The new
// binary adopts them. A nil value has no processes. It is safe for concurrent use.
type Inherited struct {
	from Predecessor

	mu      sync.Mutex
	healthy []string
}

// NewInherited returns the set of processes that the keeper takes over from its previous binary. The
// slice holds the keys of the processes that were healthy before the upgrade.
func NewInherited(healthy []string, from Predecessor) *Inherited {
	return &Inherited{healthy: slices.Clone(healthy), from: from}
}

// takeHealthy reports whether the process with this key was healthy before the keeper was upgraded. It
// returns true only once, because a restarted process must be probed again.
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

// secrets returns the values that the named secrets have in a process that survived the keeper's
// upgrade. The key identifies that process. If i is nil, found is false.
func (i *Inherited) secrets(key string, names []string) (values map[string]string, found bool) {
	if i == nil {
		return nil, false
	}
	return i.from.InheritedSecrets(key, names)
}

// reservePort returns the port of the inherited process with this key. If there is no such process, it reserves a free port.
func (i *Inherited) reservePort(key string, m Machine) (port int, release func(), err error) {
	if i != nil {
		if port, found := i.from.InheritedPort(key); found {
			return port, func() {}, nil
		}
	}
	return m.ReservePort()
}
