// This file changes the host's private address while its services run.

package keeper

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/local"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/ports"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// addresses keeps the private addresses that the host has had since the keeper's process started.
type addresses struct {
	ports *ports.Host
	// file is where the addresses are saved so that they survive a keeper upgrade. The upgraded keeper
	// starts with the original command-line flags, whose address may be outdated.
	file    string
	changed chan struct{} // signals that the keeper must report its capabilities again

	mu sync.Mutex // held while the address is being changed
}

func newAddresses(h *host) *addresses {
	a := &addresses{ports: h.ports, file: filepath.Join(h.Dir, "private-addresses"), changed: make(chan struct{}, 1)}
	list := h.Private
	if h.inherited == nil {
		_ = os.Remove(a.file) // The error is ignored, because the file exists only if the address has been changed.
	} else if stored, err := os.ReadFile(a.file); err == nil {
		list = string(stored)
	} else if !errors.Is(err, fs.ErrNotExist) {
		h.Logger.Warn("the changed private address cannot be read; run `forgeyard host address` again", "using", list, "err", err)
	}
	a.ports.SetPrivate(strings.Fields(list))
	return a
}

// current returns the host's private IP address, or "" if it has none.
func (a *addresses) current() string {
	if all := a.ports.Private(); len(all) > 0 {
		return all[0]
	}
	return ""
}

// change sets the host's private address, and waits until the environments have opened their ports on it.
func (a *addresses) change(address string, all []*environment) error {
	if ip, err := netip.ParseAddr(address); err != nil || ip.IsUnspecified() {
		return fmt.Errorf("%.60q is not the IP address of a specific network interface", address)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	former := slices.DeleteFunc(slices.Clone(a.ports.Private()), func(other string) bool { return other == address })
	list := append([]string{address}, former...)
	if err := atomicfile.Write(a.file, []byte(strings.Join(list, "\n")+"\n"), 0o600); err != nil {
		return err
	}
	a.ports.SetPrivate(list)
	for _, e := range all {
		e.loop.Post(func() {})                  // Post an empty event to make the loop listen on the new address. It updates its ports after every event.
		e.loop.Ask(func() bool { return true }) // Wait until the loop has handled one more event. By then the ports are open.
	}
	select {
	case a.changed <- struct{}{}:
	default:
	}
	return nil
}

func (s server) serveAddress(conn *local.Conn, address string) {
	defer conn.Close()
	var answer local.AddressAnswer
	if err := s.addresses.change(address, s.environments.all()); err != nil {
		answer.Error = err.Error()
	} else {
		s.Logger.Info("the private address has changed", "address", address)
	}
	_ = local.Send(conn, answer) // The error is ignored, because the other side reports a missing answer.
}
