// This file hands the listening sockets and the proxy processes to the keeper's new binary during an
// upgrade. It requires the real implementation of the System interface (the type OS).

package front

import (
	"os"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/inherit"
)

// Estate holds the listeners and proxies that the keeper passes to its new binary during an upgrade.
type Estate struct {
	Listeners map[string]int `json:"listeners"` // the listeners' file descriptors, by address
	Proxies   []Proxy        `json:"proxies"`
}

// Proxy is a running proxy, with the keeper's descriptors for it.
type Proxy struct {
	PID    int `json:"pid"`
	Orders int `json:"orders"`
	Events int `json:"events"`
	// KnowsRules is absent from the estate of 0.8.0 or older, whose proxy ignores access rules and maintenance.
	KnowsRules bool `json:"knows_rules,omitempty"`
}

// Bequeath hands the listeners and proxies over to the keeper's new binary during an upgrade. It registers their file descriptors in
// `will`, and passes the descriptor numbers to the callback `leave`. The Front stays locked during the callback, so the numbers stay valid.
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

// Inherit takes over the listening sockets and proxy processes that the keeper had before it replaced
// its binary. The proxies keep serving their existing routes until Resume is called.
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
