// This file verifies open connections again when certificates, authorities or revocations change.

package transport

import (
	"crypto/x509"
	"time"

	"github.com/forgeyard/forgeyard/transport/pki"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// recheckInterval is the longest time that a connection stays open after a revocation or after a certificate file is
// replaced.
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

// recheck closes a connection if the peer's certificate is no longer valid, or if our own has been replaced. It uses a
// normal close code and never a refusal, because the peer may have a newer certificate by now, which the next handshake
// will verify.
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
