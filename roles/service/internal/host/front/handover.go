// This file passes the listeners and the proxies to the keeper's next binary. That works only with OS, the real implementation of System.

package front

import (
	"os"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/inherit"
)

// Estate holds the listeners and proxies that the keeper passes to its new binary during an upgrade.
type Estate struct {
	Listeners map[string]int `json:"listeners"` // by address
	Proxies   []Proxy        `json:"proxies"`
}

// Proxy is a running proxy, with the keeper's descriptors for it.
type Proxy struct {
	PID    int `json:"pid"`
	Orders int `json:"orders"`
	Events int `json:"events"`
	// KnowsRules is false for a proxy of 0.8.0 or older, which ignores access rules and maintenance.
	KnowsRules bool `json:"knows_rules,omitempty"`
}

// Bequeath hands the listeners and proxies over during a keeper upgrade. It adds their file descriptors to the given
// Will, and calls the callback with their numbers. The Front stays locked during the callback, so the numbers stay valid.
func (f *Front) Bequeath(will *inherit.Will, leave func(Estate) error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	e := Estate{Listeners: map[string]int{}}
	for _, p := range f.ports {
		e.Listeners[p.address] = will.AddFD(p.fd)
	}
	for _, p := range f.children() {
		own := p.Process.(*osProcess)
		e.Proxies = append(e.Proxies, Proxy{PID: own.process.Pid, Orders: will.Add(own.orders), Events: will.Add(own.events), KnowsRules: !p.ignoresRules})
	}
	return leave(e)
}

// Inherit takes over the listeners and proxies of the keeper's previous binary. Those proxies keep serving with their last routes until Resume.
func (f *Front) Inherit(e Estate) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.inherited = e.Listeners
	for _, old := range e.Proxies {
		events, err := inherit.UnixConn(old.Events)
		if err != nil {
			return err
		}
		found, _ := os.FindProcess(old.PID) // FindProcess never fails on Linux.
		p := newChild(&osProcess{found, os.NewFile(uintptr(old.Orders), "orders"), events})
		p.ignoresRules = !old.KnowsRules
		f.former = append(f.former, p)
		f.tasks.Go(func() { f.watch(p) })
	}
	return nil
}

// Resume starts this binary's proxy after a keeper upgrade. Once that proxy serves, Resume tells the inherited proxies to drain and exit.
func (f *Front) Resume() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	unused := f.inherited
	f.inherited = nil
	err := f.publish()
	for _, fd := range unused {
		f.system.StopListening(fd)
	}
	return err
}
