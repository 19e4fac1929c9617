// Package nodeadmin is the daemon module that serves administrative commands. It also checks whether
// this node may be the leader, and reacts when a member is removed or a certificate is revoked.
package nodeadmin

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster/admin"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/module"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/pki"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// Config holds the module's dependencies other than module.Host.
type Config struct {
	Identity      *pki.Identity         // nil without a certificate
	Raft          admin.Raft            // nil in standalone mode
	Admission     *membership.Admission // nil in standalone mode
	Removal       *Removal
	AwaitRequests func(context.Context) (unfinished int)
}

// Node tracks whether this daemon is trusted and fit to lead.
type Node struct {
	Operator *admin.Operator

	host     module.Host
	cfg      Config
	agents   atomic.Pointer[transport.Endpoint] // the agents' endpoint, which is opened after this module is created
	distrust atomic.Pointer[string]             // why peers would refuse this node's certificate; nil when they would not
}

// Module creates the operator, which performs administrative commands, with its routes. It also adds the services that apply certificate revocations and
// member removals.
func Module(host module.Host, cfg Config) (module.Module, *Node) {
	n := &Node{host: host, cfg: cfg}
	operator := admin.Config{
		Report:  actors.Report,
		Backend: host.Coordination, Identity: cfg.Identity, Agents: n.agentCertificates, AwaitRequests: cfg.AwaitRequests,
		Audit: host.Audit, Logger: host.Logger, Now: host.Now,
	}
	if cfg.Raft != nil {
		operator.Raft, operator.Control = cfg.Raft, host.Endpoint
	}
	n.Operator = admin.New(operator)
	m := module.Module{
		Name: "operations", Routes: n.Operator.Routes(), ServeAgents: n.agents.Store,
		Services: []actors.Service{{Name: "operator", Run: n.Operator.Run}},
	}
	if cfg.Admission != nil {
		m.PrivateRoutes = membership.TrustRoutes(cfg.Admission)
		m.Checks = []module.Check{{Name: "membership", Ask: n.isServingMember}}
	}
	if id := cfg.Identity; id != nil {
		id.SetRevoked(host.Coordination.View().Revoked) // Load the revoked certificates before the agents' port and the API are opened.
		m.Services = append(m.Services, actors.Service{Name: "trust", Run: n.followTrust}, actors.Service{Name: "expiry", Run: func(ctx context.Context) error {
			id.WarnOfExpiry(ctx, host.Logger, host.Now)
			return nil
		}})
	}
	return m, n
}

func (n *Node) agentCertificates() []*x509.Certificate {
	if agents := n.agents.Load(); agents != nil {
		return agents.PeerCertificates()
	}
	return nil
}

// followTrust watches the cluster state, and stops trusting revoked certificates and removed nodes. It
// also keeps checking that this node's own certificate is valid.
func (n *Node) followTrust(ctx context.Context) error {
	changed, stop := n.host.Coordination.Changes()
	defer stop()
	tick := tasks.NewTicker(time.Second)
	defer tick.Stop()
	var verified verification
	for removed := 0; ; {
		v := n.host.Coordination.View()
		n.cfg.Identity.SetRevoked(v.Revoked)
		if len(v.RemovedIDs) != removed && n.host.Endpoint != nil {
			removed = len(v.RemovedIDs)
			for _, id := range v.RemovedIDs {
				n.host.Endpoint.BanNode(id, "the node was removed from the cluster")
			}
		}
		if v.Tombstoned(n.host.Self.Node) {
			n.cfg.Removal.stop()
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-tick.C:
			now, revision := n.host.Now(), n.cfg.Identity.Revision()
			if n.distrust.Load() != nil || !verified.holds(revision, now) {
				n.checkOwnCertificate()
				verified = verification{revision: revision, at: now, expires: n.cfg.Identity.Leaf().NotAfter}
			}
		}
	}
}

// verification caches the last check of this node's certificate, because verifying a signature every second would be a
// noticeable part of an idle daemon's CPU use.
type verification struct {
	revision    pki.Revision
	at, expires time.Time
}

// reverifyAfter is how long the result of a certificate verification is cached. The CA's expiry may go unnoticed for that long.
const reverifyAfter = 15 * time.Second

func (v verification) holds(revision pki.Revision, now time.Time) bool {
	return revision == v.revision && now.Before(v.expires) && now.Round(0).Sub(v.at).Abs() < reverifyAfter
}

func (n *Node) checkOwnCertificate() {
	var refused *pki.Error
	if !errors.As(n.cfg.Identity.Usable(pki.KindNode, n.host.Now()), &refused) {
		n.distrust.Store(nil)
	} else if n.distrust.Swap(&refused.Code) == nil {
		n.host.Logger.Error("this node's certificate is not valid; it gives up leadership and roles", "error", refused, "hint", refused.Hint)
	}
}

// Unfit returns the reason why this node must not be the leader or own a role, or "" if there is none. It does not report a
// failed Raft log store or an unreadable log entry, because the Raft engine transfers leadership by itself in those cases.
func (n *Node) Unfit() string {
	if code := n.distrust.Load(); code != nil && n.cfg.Admission != nil {
		return "its certificate is not valid (" + *code + ")"
	}
	if feature := n.host.Coordination.View().Feature; feature > fsm.LatestFeature() {
		return fmt.Sprintf("its build does not support feature version %d", feature)
	}
	if n.host.Store.SchemaTooNew() {
		return "its build is too old for the database schema"
	}
	return ""
}

// isServingMember is a readiness check that takes a drained or removed node out of load balancers. The node still
// answers requests.
func (n *Node) isServingMember(context.Context) error {
	if n.cfg.Removal.removed.Load() {
		return membership.ErrRemoved
	}
	view := n.host.Coordination.View()
	if view.Confirmed.IsZero() { // Until a leader confirms it, the view comes from the local disk, and may not show that this node has been drained.
		return errors.New("no leader has confirmed this node's copy of the cluster state since the node started")
	}
	if m, _ := view.Member(n.host.Self.Node); m.State == fsm.Draining || m.State == fsm.Leaving {
		return errors.New("this node is " + strings.ToLower(m.State.String()))
	}
	return nil
}
