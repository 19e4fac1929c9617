// This file verifies open connections again when certificates, authorities or revocations change.

package transport

import (
	"crypto/x509"
	"time"

	"github.com/forgeyard/forgeyard/transport/pki"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// recheckInterval is how often the certificates of open connections are verified again. It bounds how
// long a revocation or a replaced certificate file takes to affect them.
const recheckInterval = time.Second

func (e *Endpoint) recheckLoop() {
	tick := tasks.NewTicker(recheckInterval)
	defer tick.Stop()
	for {
		select {
		case <-e.ctx.Done():
			return
		case <-tick.C:
		}
		now := e.cfg.Identity.Revision()
		for _, c := range e.peers.all() {
			if c.verified != now {
				e.recheck(c, now)
			}
		}
	}
}

// recheck closes a connection if the peer's certificate is no longer valid, or if this endpoint's certificate has been replaced.
// It closes with CodeShutdown rather than a refusal, so that the peer reconnects. The peer may have a valid certificate by then.
func (e *Endpoint) recheck(c *conn, now pki.Revision) {
	want := pki.Expect{Purpose: pki.AsClient, Kind: c.peer.Subject.Kind}
	if c.dialled != "" {
		want.Purpose = pki.AsServer
	}
	own := e.cfg.Identity
	if _, _, err := e.authenticate(c.qc, want); err != nil {
		e.log.Warn("connection closed: the peer's certificate is no longer accepted", "peer", c.peer.Subject, "error", err)
		c.close(&Error{Code: CodeShutdown, Message: "the certificate of this connection is no longer accepted"})
	} else if !now.SameCertificate(c.verified) && own.Usable(own.Subject().Kind, e.cfg.Now()) == nil {
		c.close(&Error{Code: CodeShutdown, Message: "the peer has a new certificate"})
	}
	c.verified = now
}

// PeerCertificates returns the certificate of every open connection.
func (e *Endpoint) PeerCertificates() []*x509.Certificate {
	var out []*x509.Certificate
	for _, c := range e.peers.all() {
		if c.alive() {
			out = append(out, c.qc.ConnectionState().TLS.PeerCertificates[0])
		}
	}
	return out
}
