// The operations module: administrative commands, this node's fitness, and what follows removal and revocation.

package daemon

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster/admin"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/pki"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// operations is the module's part of the daemon's state.
type operations struct {
	*admin.Operator
	agents    atomic.Pointer[transport.Endpoint] // opened after the module is made
	api       atomic.Pointer[server.Server]      // likewise
	distrust  atomic.Pointer[string]             // why peers would refuse this node's certificate; nil when they would not
	removed   atomic.Bool
	observing atomic.Bool
}

// Operator carries out changes to the fleet, such as drain and undrain. It exists once Start has succeeded.
func (d *Daemon) Operator() *admin.Operator { return d.operations.Operator }

func (d *Daemon) operationsModule(context.Context) (Module, error) {
	cfg := admin.Config{
		Backend: d.backend, Identity: d.out.Identity, Agents: d.agentCertificates, AwaitRequests: d.awaitRequests,
		Audit: d.audit, Logger: d.log, Now: d.out.Now,
	}
	if raft, ok := d.engine.(admin.Raft); ok {
		cfg.Raft, cfg.Control = raft, d.endpoint
	}
	d.operations.Operator = admin.New(cfg)
	m := Module{
		Name: "operations", Routes: d.operations.Routes(),
		Services: []actors.Service{{Name: "operator", Run: d.operations.Run}},
	}
	if d.distributed() {
		m.PrivateRoutes = membership.TrustRoutes(d.admission)
		m.Checks = []server.Check{{Name: "membership", Ask: d.isServingMember}}
	}
	if id := d.out.Identity; id != nil {
		id.SetRevoked(d.backend.View().Revoked) // before the agents' port and the API open
		m.Services = append(m.Services, actors.Service{Name: "trust", Run: d.followTrust}, actors.Service{Name: "expiry", Run: func(ctx context.Context) error {
			id.WarnOfExpiry(ctx, d.log, d.out.Now)
			return nil
		}})
	}
	return m, d.loadAPICertificate()
}

// loadAPICertificate also lets the API answer to the certificate's host names.
func (d *Daemon) loadAPICertificate() error {
	api := &d.cfg.API
	if api.Cert.IsZero() || d.out.Identity == nil {
		return nil
	}
	names, err := d.out.Identity.ServeAPICertificate(api.Cert.Name, api.Key.Name)
	api.Hosts = slices.Concat(api.Hosts, names)
	return err
}

func (d *Daemon) agentCertificates() []*x509.Certificate {
	if agents := d.operations.agents.Load(); agents != nil {
		return agents.PeerCertificates()
	}
	return nil
}

func (d *Daemon) awaitRequests(ctx context.Context) (unfinished int) {
	if api := d.operations.api.Load(); api != nil {
		return api.AwaitRequests(ctx)
	}
	return 0
}

// followTrust applies committed revocations and removals, and checks this node's own certificate.
func (d *Daemon) followTrust(ctx context.Context) error {
	changed, stop := d.backend.Changes()
	defer stop()
	tick := tasks.NewTicker(time.Second)
	defer tick.Stop()
	for removed := 0; ; {
		v := d.backend.View()
		d.out.Identity.SetRevoked(v.Revoked)
		if len(v.RemovedIDs) != removed && d.endpoint != nil {
			removed = len(v.RemovedIDs)
			for _, n := range v.RemovedIDs {
				d.endpoint.BanNode(n, "the node was removed from the cluster")
			}
		}
		if v.Tombstoned(d.self.Node) {
			d.stopRemoved()
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-tick.C:
			d.checkOwnCertificate()
		}
	}
}

func (d *Daemon) checkOwnCertificate() {
	var refused *pki.Error
	if !errors.As(d.out.Identity.Usable(pki.KindNode, d.out.Now()), &refused) {
		d.operations.distrust.Store(nil)
	} else if d.operations.distrust.Swap(&refused.Code) == nil {
		d.log.Error("this node's certificate is not valid; it gives up leadership and roles", "error", refused, "hint", refused.Hint)
	}
}

// unfit says why this node may neither lead nor own a role; "" when it may. A
// failed log store and an unreadable log entry are the engine's to handle: it hands over by itself.
func (d *Daemon) unfit() string {
	if code := d.operations.distrust.Load(); code != nil && d.distributed() {
		return "its certificate is not valid (" + *code + ")"
	}
	if feature := d.backend.View().Feature; feature > fsm.LatestFeature() {
		return fmt.Sprintf("its build does not support feature version %d", feature)
	}
	if d.store.SchemaTooNew() {
		return "its build is too old for the database schema"
	}
	return ""
}

// noteRefusal is how a node learns that it was removed: it no longer receives the
// log. Only a member is believed, or a removed node could stop the others.
func (d *Daemon) noteRefusal(_ net.Addr, peer pki.Subject, err *transport.Error) {
	backend := d.known.Load()
	node, isNode := peer.NodeID()
	if !err.Remote || err.Code != transport.CodeRemoved || !isNode || backend == nil {
		return
	}
	if _, member := (*backend).View().Member(node); member {
		d.stopRemoved()
	}
}

// stopRemoved ends the daemon, which could otherwise go on serving agents and a view that never changes.
func (d *Daemon) stopRemoved() {
	if !d.operations.removed.Swap(true) {
		d.fail(membership.ErrRemoved)
	}
}

// isServingMember takes a drained or removed node out of load balancers. It still answers requests.
func (d *Daemon) isServingMember(context.Context) error {
	if d.operations.removed.Load() {
		return membership.ErrRemoved
	}
	if m, _ := d.backend.View().Member(d.self.Node); m.State == fsm.Draining || m.State == fsm.Leaving {
		return errors.New("this node is " + strings.ToLower(m.State.String()))
	}
	return nil
}
