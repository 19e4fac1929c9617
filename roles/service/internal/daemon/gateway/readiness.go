// This file relays each host's readiness to the other hosts that run one of its environments. Each
// host decides for itself whether to leave the load balancer; see package readiness.

package gateway

import (
	"net/netip"
	"reflect"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// These limits keep a wire.Peers message within one frame. Omitting peers is safe, because it can only make a host stay in the load balancer.
const maxPeers, maxPeerCopies = 64, 16 * maxEnvironments

// linkReadiness holds the readiness state of one connected host.
type linkReadiness struct {
	reported *wire.Readiness // nil until the keeper has reported its readiness in its current session
	unsaved  bool
	sent     wire.Peers
	sentAt   time.Time
}

func (r *linkReadiness) receive(frame wire.FromHost) {
	if frame.KeeperError != nil && *frame.KeeperError != "" {
		*r = linkReadiness{}
	}
	if frame.Readiness != nil {
		r.reported, r.unsaved = storableReadiness(*frame.Readiness), true
	}
}

// take returns the readiness to store in PostgreSQL, and whether it has changed.
func (r *linkReadiness) take() (reported *wire.Readiness, isNew bool) {
	if r.reported == nil {
		return nil, false
	}
	reported = new(*r.reported)
	isNew, r.unsaved = r.unsaved, false
	return reported, isNew
}

func storableReadiness(r wire.Readiness) *wire.Readiness {
	copies := map[string]wire.CopyState{}
	for environment, state := range r.Copies {
		if model.CheckName(environment) == nil && len(copies) < maxEnvironments {
			copies[environment] = wire.CopyState(store.Text(string(state), 16))
		}
	}
	stored := &wire.Readiness{Copies: copies, Unready: r.Unready, Stopping: r.Stopping, Claim: store.Text(r.Claim, 64)}
	for _, port := range r.Unreached[:min(len(r.Unreached), maxPeers)] {
		address := netip.AddrPortFrom(port.Address.Addr().WithZone(""), port.Address.Port())
		stored.Unreached = append(stored.Unreached, wire.HostPort{Host: store.Text(port.Host, 255), Address: address})
	}
	return stored
}

type peerRow struct {
	Name      string
	Readiness wire.Readiness
	Absent    bool
}

const peersSQL = `
SELECT name, readiness - 'unreached',
       NOT (forge.host_present(h) AND readiness_link IS NOT DISTINCT FROM link) AS absent
  FROM forge.hosts h WHERE readiness ? 'copies' ORDER BY absent, name`

// deliverPeers tells each connected host about the readiness of its peers, if the host needs to know. The caller must hold the mutex.
func deliverPeers(links map[string]*link, rows []peerRow) {
	for _, l := range links {
		r := &l.readiness
		if r.reported == nil || !r.reported.NeedsPeers() {
			continue
		}
		if peers := peersOf(l.host, *r.reported, rows); time.Since(r.sentAt) >= wire.PeersEvery || !reflect.DeepEqual(peers, r.sent) {
			r.sent, r.sentAt = peers, time.Now()
			l.send(wire.ToHost{Peers: &peers})
		}
	}
}

func peersOf(host string, own wire.Readiness, rows []peerRow) (peers wire.Peers) {
	copies := 0
	for _, row := range rows {
		fits := len(peers.Others) < maxPeers && copies+len(row.Readiness.Copies) <= maxPeerCopies
		switch {
		case row.Name == host:
			peers.Claim = row.Readiness.Claim
		case fits && shareAnEnvironment(own, row.Readiness):
			copies += len(row.Readiness.Copies)
			peers.Others = append(peers.Others, wire.Peer{Readiness: row.Readiness, Absent: row.Absent})
		}
	}
	return peers
}

func shareAnEnvironment(a, b wire.Readiness) bool {
	for environment := range a.Copies {
		if _, shared := b.Copies[environment]; shared {
			return true
		}
	}
	return false
}
