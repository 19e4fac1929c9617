// Package relay passes the visitors of a site to another host of the fleet, which runs that site.
//
// A passed connection goes to the other host's ordinary HTTP or HTTPS port, and begins with a PROXY header that states
// the visitor's address. The sender's IP address proves nothing, because its containers share it. So the header is
// signed with a secret that the two hosts derive from their keys. Such a connection is never passed again.
//
// This file holds the table of hosts and names, and connects to a site's host.
package relay

import (
	"context"
	"crypto/ecdh"
	"errors"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

const (
	// connectTimeout allows for one lost packet.
	connectTimeout = 2 * time.Second
	// avoidFor is how long a host that has not accepted a connection is tried last.
	avoidFor = 10 * time.Second
)

// Dialer opens a TCP connection.
type Dialer func(ctx context.Context, network, address string) (net.Conn, error)

// Table holds the other hosts and their sites. It never changes, and its zero value is empty.
type Table struct {
	own   []byte           // this host's public key
	peers map[string]*peer // by public key
	sites map[string]*Site // by domain name
	dial  Dialer
	plain *http.Transport
	// anyStopping is true if one of the peers is stopping.
	anyStopping bool
}

type peer struct {
	wire.RelayHost
	secret   []byte
	failedAt atomic.Int64 // when a connection last failed, in Unix nanoseconds
}

// Site is a site that runs on other hosts.
type Site struct {
	table          *Table
	serving, spare []*peer
}

// NewTable returns the table for a directory. It leaves out any host with an unusable key.
func NewTable(r routes.Relay, dial Dialer) *Table {
	key, err := ecdh.X25519().NewPrivateKey(r.Key)
	if err != nil {
		return &Table{}
	}
	t := &Table{own: key.PublicKey().Bytes(), peers: map[string]*peer{}, sites: map[string]*Site{}, dial: dial}
	t.plain = newTransport()
	byName := map[string]*peer{}
	for _, h := range r.Hosts {
		if secret, err := sharedSecret(key, h.Key); err == nil {
			p := &peer{RelayHost: h, secret: secret}
			t.peers[string(h.Key)], byName[h.Name] = p, p
			t.anyStopping = t.anyStopping || h.Stopping
		}
	}
	named := func(names []string) (peers []*peer) {
		for _, name := range names {
			if p := byName[name]; p != nil {
				peers = append(peers, p)
			}
		}
		return peers
	}
	for _, s := range r.Sites {
		site := &Site{table: t, serving: named(s.Serving), spare: named(s.Spare)}
		for _, name := range s.Names {
			t.sites[name] = site
		}
	}
	return t
}

// Sites maps each domain name of the other hosts to its site. The caller must not change the map.
func (t *Table) Sites() map[string]*Site { return t.sites }

// HasHosts reports whether the fleet has other hosts.
func (t *Table) HasHosts() bool { return len(t.peers) > 0 }

// IsHost reports whether another host of the fleet has this address.
func (t *Table) IsHost(ip netip.Addr) bool {
	for _, p := range t.peers {
		if p.Address == ip {
			return true
		}
	}
	return false
}

// ComesThroughStoppingHost reports whether a request was passed on by a host that is about to cut its connections.
// That host cannot ask the client to reconnect, because it does not decrypt them.
func (t *Table) ComesThroughStoppingHost(req *http.Request) bool {
	if !t.anyStopping {
		return false
	}
	sender, _ := SenderOf(req)
	p := t.peers[string(sender)]
	return p != nil && p.Stopping
}

// candidates returns the site's hosts in the order in which they are tried.
func (s *Site) candidates() []*peer {
	all := slices.Concat(s.serving, s.spare)
	rand.Shuffle(len(s.serving), func(i, j int) { all[i], all[j] = all[j], all[i] })
	var working, failed []*peer
	for _, p := range all {
		if time.Since(time.Unix(0, p.failedAt.Load())) < avoidFor {
			failed = append(failed, p)
		} else {
			working = append(working, p)
		}
	}
	return append(working, failed...)
}

// connect opens a connection for a visitor to one of the site's hosts, and sends the header and the bytes of first.
func (s *Site) connect(
	ctx context.Context, port routes.PortName, visitor netip.AddrPort, first []byte,
) (net.Conn, error) {
	err := errors.New("the site has no host")
	for _, p := range s.candidates() {
		var conn net.Conn
		if conn, err = s.table.connect(ctx, p, port, visitor, first); err == nil || ctx.Err() != nil {
			return conn, err
		}
		p.failedAt.Store(time.Now().UnixNano())
	}
	return nil, err
}

func (t *Table) connect(
	ctx context.Context, p *peer, port routes.PortName, visitor netip.AddrPort, first []byte,
) (net.Conn, error) {
	number := p.Ports.HTTP
	if port == routes.HTTPSPort {
		number = p.Ports.HTTPS
	}
	header, err := t.header(p, visitor)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	conn, err := t.dial(ctx, "tcp", netip.AddrPortFrom(p.Address, uint16(number)).String())
	if err != nil {
		return nil, err
	}
	if _, err := conn.Write(append(header, first...)); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return conn, nil
}
