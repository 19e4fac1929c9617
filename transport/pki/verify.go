// This file verifies a peer's certificate, which happens before any of the peer's data is read.

package pki

import (
	"crypto/x509"
	"errors"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
)

// Purpose says whether a peer's certificate is verified as a client's or as a server's.
type Purpose uint8

// These are the purposes for which a certificate can be verified. The client is the side that dials, and the server is the side that accepts.
const (
	AsClient Purpose = 1
	AsServer Purpose = 2
)

// Expect says which peers are acceptable.
type Expect struct {
	Purpose Purpose
	Kind    Kind      // the only kind accepted
	ID      string    // the only id accepted; empty for any
	Now     time.Time // the time at which the certificate must be valid
}

// Verify checks a peer's certificate chain, which starts with the leaf. The leaf must have exactly one name, with this
// cluster and the expected kind and id. It must also be signed by a trusted authority, currently valid, issued for the
// purpose, and not revoked. The names are checked first only because their errors are more informative. The error is an
// *Error.
func (i *Identity) Verify(chain []*x509.Certificate, want Expect) (Subject, error) {
	s, err := i.check(chain, want)
	if err == nil && want.Kind == "" {
		return s, ErrKind.Because("this port accepts no client certificates")
	}
	return s, err
}

// verifyCertificate performs all checks except for revocation. An empty Kind or ID in want matches any value.
func verifyCertificate(cluster fsm.ClusterID, roots *x509.CertPool, chain []*x509.Certificate, want Expect) (Subject, error) {
	if len(chain) == 0 {
		return Subject{}, ErrMissing
	}
	s, err := SubjectOf(chain[0])
	if err != nil {
		return Subject{}, err
	}
	if s.Cluster != cluster {
		return s, ErrCluster.Because("the certificate belongs to cluster %s, but this is cluster %s", s.Cluster, cluster)
	}
	if err := verifyChain(roots, chain, want); err != nil {
		return s, err
	}
	if want.Kind != "" && s.Kind != want.Kind {
		return s, ErrKind.Because("a certificate of kind %s cannot be used where one of kind %s is expected", s.Kind, want.Kind)
	}
	if want.ID != "" && s.ID != want.ID {
		return s, ErrID.Because("expected %s, but the certificate belongs to %s", want.ID, s.ID)
	}
	return s, nil
}

// Usable verifies this process's own certificate as its peers will, so that a bad certificate fails at startup rather
// than silently in every handshake. The error is an *Error.
func (i *Identity) Usable(kind Kind, now time.Time) error {
	_, err := i.Verify([]*x509.Certificate{i.Leaf()}, Expect{Purpose: AsClient, Kind: kind, Now: now})
	return err
}

func verifyChain(roots *x509.CertPool, chain []*x509.Certificate, want Expect) error {
	leaf := chain[0]
	if want.Now.Before(leaf.NotBefore) || want.Now.After(leaf.NotAfter) {
		return ErrExpired.Because("the certificate is valid from %s to %s; it is now %s",
			leaf.NotBefore.UTC().Format(time.RFC3339), leaf.NotAfter.UTC().Format(time.RFC3339), want.Now.UTC().Format(time.RFC3339))
	}
	usage := x509.ExtKeyUsageClientAuth
	if want.Purpose == AsServer {
		usage = x509.ExtKeyUsageServerAuth
	}
	between := x509.NewCertPool()
	for _, c := range chain[1:] {
		between.AddCert(c)
	}
	_, err := leaf.Verify(x509.VerifyOptions{
		Roots: roots, Intermediates: between, CurrentTime: want.Now, KeyUsages: []x509.ExtKeyUsage{usage},
	})
	if err == nil {
		return nil
	}
	var inv x509.CertificateInvalidError
	if errors.As(err, &inv) {
		switch inv.Reason {
		case x509.Expired:
			return ErrExpired.Wrap(err, "the certificate authority that signed the certificate has expired or is not valid yet")
		case x509.IncompatibleUsage:
			return ErrPurpose.Wrap(err, "the certificate does not allow this use")
		}
	}
	return ErrAuthority.Wrap(err, "the certificate is not signed by an authority of this cluster")
}
