// This file registers a daemon as a backend to which the hosts' proxies forward requests for the web console's public domain name.

package service

import (
	"context"
	"encoding/pem"
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/module"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// Console describes how the hosts' proxies forward the console's public name to this daemon.
type Console struct {
	// Name is the console's public domain name. If it is empty, the hosts do not serve the console.
	Name string
	// Addresses are the TCP addresses of this daemon's API.
	Addresses []string
	// Identity is the certificate of the API. It is nil if the API speaks plain HTTP.
	Identity *pki.Identity
	// Key is the secret that a host's proxy sends in access.VisitorHeader to identify itself to the API.
	Key string
}

// registerEvery is how often the daemon registers itself in the database as a backend for the console.
// Repeating the registration repairs it after a database restore or a CA rotation.
const registerEvery = 5 * time.Second

// register lists this daemon in the database as a backend of the console. It keeps that row up to date until ctx is cancelled.
func (c Console) register(ctx context.Context, host module.Host) error {
	for {
		// Use a short pause while the database row cannot be written, so that a newly started daemon does not wait a whole interval to register.
		pause := registerEvery / 10
		if writable, _ := host.Store.Writable(); writable {
			actors.Report(ctx, c.store(ctx, host))
			pause = registerEvery
		}
		if backoff.Sleep(ctx, pause) != nil {
			return nil
		}
	}
}

func (c Console) store(ctx context.Context, host module.Host) error {
	daemon := wire.Daemon{Node: host.Self.Node.String(), Addresses: c.Addresses, Key: c.Key}
	if c.Identity != nil {
		for _, authority := range c.Identity.TrustedAuthorities() {
			daemon.Authorities += string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: authority.Raw}))
		}
	}
	tag, err := host.Store.Exec(ctx, record.RegisterDaemonSQL, daemon.Node, c.Name, daemon)
	if err != nil {
		return fmt.Errorf("register this daemon for the console's public name: %w", err)
	}
	if tag.RowsAffected() > 0 {
		host.Bus.Notify(events.Rollouts)
	}
	return nil
}
