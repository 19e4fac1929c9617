// This file tracks which peer certificates and certificate authorities an Identity rejects, and reports which ones it trusts.

package pki

import (
	"crypto/sha256"
	"crypto/x509"
	"maps"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
)

// ExpiryCode is the code of the warning that a certificate expires soon.
const ExpiryCode = "FY-CERT-003"

// SerialOf returns a certificate's id, which is its serial number. Another issuer may use a
// serial longer than 16 bytes, in which case the id is its digest.
func SerialOf(c *x509.Certificate) (id fsm.CertificateID) {
	if c.SerialNumber.BitLen() > 8*len(id) {
		return digest(c.SerialNumber.Bytes())
	}
	c.SerialNumber.FillBytes(id[:])
	return id
}

// AuthorityID returns the id of a certificate authority, which is derived from its public key.
func AuthorityID(ca *x509.Certificate) fsm.CertificateID { return digest(ca.RawSubjectPublicKeyInfo) }

func digest(b []byte) (id fsm.CertificateID) {
	sum := sha256.Sum256(b)
	copy(id[:], sum[:])
	return id
}

type revokedSet map[fsm.CertificateID]bool

// SetRevoked replaces the list of revoked certificates and retired authorities.
func (i *Identity) SetRevoked(list []fsm.Revocation) {
	set := make(revokedSet, len(list))
	for _, r := range list {
		set[r.ID] = true
	}
	if !maps.Equal(set, i.revokedNow()) {
		i.revoked.Store(&set)
	}
}

func (i *Identity) revokedNow() revokedSet {
	if set := i.revoked.Load(); set != nil {
		return *set
	}
	return nil
}

// check verifies a chain, and then checks it against the revocation list.
func (i *Identity) check(chain []*x509.Certificate, want Expect) (Subject, error) {
	m, revoked := i.fresh(), i.revokedNow()
	s, err := verifyCertificate(m.subject.Cluster, m.roots, chain, want)
	if err != nil || len(revoked) == 0 {
		return s, err
	}
	if serial := SerialOf(chain[0]); revoked[serial] {
		return s, ErrRevoked.Because("certificate %s of %s %s was revoked", serial, s.Kind, s.ID)
	}
	current, retired := x509.NewCertPool(), false
	for _, ca := range m.authorities {
		if revoked[AuthorityID(ca)] {
			retired = true
			continue
		}
		current.AddCert(ca)
	}
	if retired && verifyChain(current, chain, want) != nil {
		return s, ErrRevoked.Because("the certificate of %s %s is signed by a retired certificate authority", s.Kind, s.ID)
	}
	return s, nil
}

// Revision identifies the current version of the certificate files and the revocation list. When it changes, connected peers must be verified again.
type Revision struct {
	material *material
	revoked  *revokedSet
}

// Revision reloads any changed certificate files, and returns the current version of those files and the revocation list.
func (i *Identity) Revision() Revision { return Revision{i.fresh(), i.revoked.Load()} }

// SameCertificate reports whether both revisions of this process's identity have the same leaf certificate.
func (r Revision) SameCertificate(other Revision) bool {
	return r.material.cert.Leaf.Equal(other.material.cert.Leaf)
}

// TrustedAuthorities returns the certificates of the authority file now in use.
func (i *Identity) TrustedAuthorities() []*x509.Certificate {
	return append([]*x509.Certificate(nil), i.fresh().authorities...)
}

// IssuerOf returns the id of the trusted authority that signed a certificate, or zero when none did.
func (i *Identity) IssuerOf(c *x509.Certificate) fsm.CertificateID {
	for _, ca := range i.cur.Load().authorities {
		if c.CheckSignatureFrom(ca) == nil {
			return AuthorityID(ca)
		}
	}
	return fsm.CertificateID{}
}

// Expiry is when one of the certificates that a process depends on expires.
type Expiry struct {
	What string // "node certificate", "authority", "API certificate" or "API authority"
	At   time.Time
}

// These are the values of Expiry.What for the API's certificate and its certificate authority.
const (
	APICertificate = "API certificate"
	APIAuthority   = "API authority"
)

// Expiries returns the expiry times of this process's certificate and of its CA. If the API has its
// own certificate, that is included too, along with its CA if the certificate file contains it.
func (i *Identity) Expiries() []Expiry {
	m := i.fresh()
	out := []Expiry{{string(m.subject.Kind) + " certificate", m.cert.Leaf.NotAfter}}
	issuer := i.IssuerOf(m.cert.Leaf)
	for _, ca := range m.authorities {
		if AuthorityID(ca) == issuer {
			out = append(out, Expiry{"authority", ca.NotAfter})
		}
	}
	if api := i.api.Load(); api != nil {
		chain := api.current()
		out = append(out, Expiry{APICertificate, chain.Leaf.NotAfter})
		for _, der := range chain.Certificate[1:] {
			// Report the issuer's expiry only if the issuer is self-signed. The user cannot renew a public CA's
			// intermediate certificate, which is replaced together with the API certificate anyway.
			if ca, err := x509.ParseCertificate(der); err == nil && ca.CheckSignatureFrom(ca) == nil && chain.Leaf.CheckSignatureFrom(ca) == nil {
				out = append(out, Expiry{APIAuthority, ca.NotAfter})
			}
		}
	}
	return out
}
