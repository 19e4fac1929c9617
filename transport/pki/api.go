// This file configures TLS for the HTTP API, where client certificates are optional and a client knows only the
// authority.

package pki

import (
	"crypto/tls"
	"crypto/x509"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
)

// ServerTLS returns the TLS configuration of the API listener. It uses TLS 1.3 without session resumption, and serves this node's newest
// certificate or its API certificate. The handshake only proves that a client holds its certificate's key, so call VerifyClient on every
// request. Verifying per request lets the server explain a rejection, and catches a certificate that expires while its connection is open.
func (i *Identity) ServerTLS() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, GetCertificate: i.serverCertificate, ClientAuth: tls.RequestClientCert,
		SessionTicketsDisabled: true, NextProtos: []string{"h2", "http/1.1"},
	}
}

// VerifyClient checks the certificate of an API client. It is like Verify, but accepts every kind of subject. The
// caller decides what each kind may do.
func (i *Identity) VerifyClient(chain []*x509.Certificate, now time.Time) (Subject, error) {
	return i.check(chain, Expect{Purpose: AsClient, Now: now})
}

// Authorities holds the certificate authorities of one cluster, which an API client trusts.
type Authorities struct {
	cluster fsm.ClusterID
	roots   *x509.CertPool
}

// ParseAuthorities reads the PEM text of ca.crt; during a rotation it holds
// several certificates, all of one cluster. Errors match ErrFiles or ErrCluster.
func ParseAuthorities(caPEM []byte) (*Authorities, error) {
	certs, err := decodeCerts(caPEM)
	if err != nil {
		return nil, ErrFiles.Wrap(err, "the CA certificates cannot be parsed")
	}
	a := &Authorities{roots: x509.NewCertPool()}
	for _, c := range certs {
		id, err := clusterOf(c)
		if err != nil {
			return nil, err
		}
		if !a.cluster.IsZero() && id != a.cluster {
			return nil, ErrCluster.Because("the certificate authorities belong to different clusters, %s and %s", a.cluster, id)
		}
		a.cluster = id
		a.roots.AddCert(c)
	}
	return a, nil
}

// clusterOf returns the cluster to which an authority's certificate belongs.
func clusterOf(c *x509.Certificate) (fsm.ClusterID, error) {
	if !c.IsCA || len(c.URIs) != 1 || c.URIs[0].Scheme != uriScheme {
		return fsm.ClusterID{}, ErrFiles.Because("the certificate is not a cluster's CA certificate")
	}
	id, err := fsm.ParseClusterID(c.URIs[0].Host)
	if err != nil {
		return fsm.ClusterID{}, ErrFiles.Wrap(err, "the certificate authority's certificate contains no cluster id")
	}
	return id, nil
}

// Cluster returns the id of the cluster to which the certificate authorities belong.
func (a *Authorities) Cluster() fsm.ClusterID { return a.cluster }

// ClientTLS returns the configuration of an API client. Node certificates have no host name, so it instead verifies
// that the server is a node of the cluster, at any address. own is the client's certificate, or nil.
func (a *Authorities) ClientTLS(own *tls.Certificate, now func() time.Time) *tls.Config {
	c := &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{"h2", "http/1.1", wantsNode},
		InsecureSkipVerify: true, // replaced by VerifyConnection, which runs on every handshake
		VerifyConnection: func(s tls.ConnectionState) error {
			_, err := verifyCertificate(a.cluster, a.roots, s.PeerCertificates, Expect{Purpose: AsServer, Kind: KindNode, Now: now()})
			return err
		},
	}
	if own != nil {
		// Always present the certificate, because the server sends no list of acceptable authorities.
		c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return own, nil }
	}
	return c
}
