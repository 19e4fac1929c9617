// This file runs hosts with simulated services.

package bubble

import (
	"fmt"
	"log/slog"
	"path/filepath"

	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// StartHost starts a host with its keeper, and a link process that knows all daemons. The n-th host tries the n-th daemon
// first, modulo their number. StartHost does not wait for the host to register.
func (f *Fleet) StartHost(name string) *hosttest.Host {
	f.t.Helper()
	n := len(f.Hosts)
	cfg := hosttest.Config{
		Dir: filepath.Join(f.dir, name), Identity: f.identity(pki.KindHost, name),
		Network: f.Net, Address: fmt.Sprintf("10.1.%d.%d:7444", n/250, n%250+1),
		Logger: slog.New(slog.NewTextHandler(f.opts.Log, nil)).With("on", name), Neighbours: &f.neighbours,
	}
	for i := range f.Nodes {
		cfg.Daemons = append(cfg.Daemons, f.Nodes[(n+i)%len(f.Nodes)].agents.String())
	}
	h := hosttest.Start(f.t, cfg)
	f.Hosts = append(f.Hosts, h)
	return h
}

// Identity returns a TLS identity signed by the fleet's CA. With it, a test can connect to a daemon as if it were an agent or a host.
func (f *Fleet) Identity(kind pki.Kind, id string) *pki.Identity { return f.identity(kind, id) }
