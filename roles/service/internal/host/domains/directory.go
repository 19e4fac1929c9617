// This file keeps the table of the sites that run on other hosts, and the key with which this host passes their
// visitors on. Both are on disk, so that passing works after a boot without the daemons.

package domains

import (
	"crypto/ecdh"
	"crypto/rand"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"sync"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// Directory holds what the proxy needs to pass visitors on. It is safe for concurrent use.
type Directory struct {
	file      string
	listeners *Listeners
	logger    *slog.Logger
	key       *ecdh.PrivateKey

	mu      sync.Mutex
	relay   routes.Relay
	unsaved bool
}

// OpenDirectory reads the table in a keeper's folder, and gives it to the proxy. Without a usable file it makes a new
// key, which the other hosts learn through the daemons.
func OpenDirectory(dir string, listeners *Listeners, logger *slog.Logger) (*Directory, error) {
	d := &Directory{file: filepath.Join(dir, "directory.json"), listeners: listeners, logger: logger}
	text, err := os.ReadFile(d.file)
	if err == nil && json.Unmarshal(text, &d.relay) != nil { // The decoder's error could quote the key.
		err = errors.New("the file is damaged")
	}
	if err == nil {
		d.key, err = ecdh.X25519().NewPrivateKey(d.relay.Key)
	}
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			logger.Error("the table of other hosts' sites cannot be read; waiting for a daemon to send it", "err", err)
		}
		if d.key, err = ecdh.X25519().GenerateKey(rand.Reader); err != nil {
			return nil, err
		}
		d.relay, d.unsaved = routes.Relay{Key: d.key.Bytes()}, true
	}
	d.publish()
	return d, nil
}

// Set replaces the table. The proxy uses it even if it cannot be saved.
func (d *Directory) Set(next wire.Directory) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.unsaved && reflect.DeepEqual(next, d.relay.Directory) {
		return
	}
	d.relay.Directory = next
	d.publish()
	text, _ := json.Marshal(d.relay) // Marshal cannot fail for a value that was decoded from JSON.
	err := atomicfile.Write(d.file, text, 0o600)
	if d.unsaved = err != nil; d.unsaved {
		d.logger.Error("the table of other hosts' sites cannot be saved", "err", err)
	}
}

func (d *Directory) publish() {
	d.listeners.Proxy.SetRelay(d.relay)
	_, _ = d.listeners.sync() // The error concerns this host's own domains, whose environments report it.
}

// Capabilities returns the capabilities that tell the other hosts how to reach and recognize this one. private is the
// host's private address, or "".
func (d *Directory) Capabilities(private string) []wire.Capability {
	all := []wire.Capability{wire.RelayKey(d.key.PublicKey().Bytes())}
	address, err := netip.ParseAddr(d.listeners.Bind)
	if err != nil || address.IsUnspecified() {
		address, err = netip.ParseAddr(private)
	}
	if err == nil && address.String() != model.LocalAddress {
		all = append(all, wire.RelayAddress(address))
	}
	return all
}
