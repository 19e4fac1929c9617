// This file connects to the daemons over verified TLS.

package console

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"net/netip"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/upstream"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// daemons holds a list of the fleet's daemons, and the addresses derived from it to which the proxy forwards console requests.
type daemons struct {
	list    []wire.Daemon
	targets []*target
	first   atomic.Int32 // the index of the target that the next request tries first
}

// target is one address of one daemon.
type target struct {
	index           int32
	node, key       string
	scheme, address string
	transport       *http.Transport
}

// newDaemons puts the loopback addresses first, so that a host uses the daemon on its own machine.
func newDaemons(list []wire.Daemon) *daemons {
	var local, remote []*target
	for _, daemon := range list {
		transport, err := transportFor(daemon)
		// Skip this daemon, because the others can still serve. Its database row must be damaged, since the
		// daemon itself was able to load these certificates.
		if err != nil {
			continue
		}
		for _, address := range daemon.Addresses {
			t := &target{node: daemon.Node, key: daemon.Key, scheme: "https", address: address, transport: transport}
			if daemon.Authorities == "" {
				t.scheme = "http"
			}
			if parsed, _ := netip.ParseAddrPort(address); parsed.Addr().IsLoopback() {
				local = append(local, t)
			} else if t.scheme == "https" {
				remote = append(remote, t)
			}
		}
	}
	d := &daemons{list: list, targets: slices.Concat(local, remote)}
	for i, t := range d.targets {
		t.index = int32(i)
	}
	return d
}

func (d *daemons) are(list []wire.Daemon) bool { return reflect.DeepEqual(d.list, list) }

// inOrder returns all targets, beginning with the preferred one.
func (d *daemons) inOrder() []*target {
	first := d.first.Load()
	return slices.Concat(d.targets[first:], d.targets[:first])
}

// avoid makes later requests start with the daemon after t in the list. It does nothing unless t is currently tried first.
func (d *daemons) avoid(t *target) {
	d.first.CompareAndSwap(t.index, (t.index+1)%int32(len(d.targets)))
}

// transportFor returns a transport that accepts only the daemon's own certificate.
func transportFor(daemon wire.Daemon) (*http.Transport, error) {
	transport := upstream.NewTransport("")
	transport.WriteBufferSize = 64 << 10
	if daemon.Authorities == "" {
		return transport, nil
	}
	authorities, err := pki.ParseAuthorities([]byte(daemon.Authorities))
	if err != nil {
		return nil, err
	}
	config := authorities.ClientTLS(nil, time.Now)
	config.NextProtos = slices.DeleteFunc(config.NextProtos, func(protocol string) bool { return protocol == "h2" })
	verifyNode := config.VerifyConnection
	config.VerifyConnection = func(s tls.ConnectionState) error {
		if err := verifyNode(s); err != nil {
			return err
		}
		if subject, err := pki.SubjectOf(s.PeerCertificates[0]); err != nil || subject.ID != daemon.Node {
			return fmt.Errorf("the certificate is not that of the daemon %s", daemon.Node)
		}
		return nil
	}
	transport.TLSClientConfig = config
	return transport, nil
}

// connect opens a new connection for each request, because a completed handshake proves that the daemon is alive. With a
// pooled connection, the request could be sent to a frozen daemon. Once sent, it could not be retried on another daemon.
func (t *target) connect(ctx context.Context, limit time.Duration) (*http.ClientConn, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if t.scheme == "http" {
		if err := t.probe(ctx); err != nil {
			return nil, err
		}
	}
	return t.transport.NewClientConn(ctx, t.scheme, t.address)
}

// probe sends a HEAD request to check that a daemon is alive. Any response counts as success. It is
// needed only without TLS, because a TLS handshake already proves that.
func (t *target) probe(ctx context.Context) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodHead, "http://"+t.address+"/livez", nil)
	if err != nil {
		return err
	}
	req.Close = true
	resp, err := t.transport.RoundTrip(req)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}
