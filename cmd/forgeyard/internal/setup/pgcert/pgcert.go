// Package pgcert issues the certificates of a Patroni cluster. The cluster has its own CA, which lets each machine
// get a renewed certificate while the others still have the old one.
package pgcert

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"net"
	"slices"
	"time"
)

const (
	authorityYears = 30
	serverYears    = 10
	// backdate is how long ago a new certificate becomes valid, to allow for machines whose clocks are behind.
	backdate = 24 * time.Hour
)

// Authority is a certificate authority with its key.
type Authority struct {
	certificate *x509.Certificate
	key         crypto.PrivateKey
}

// NewAuthority returns the certificate and the key of a new authority, as PEM.
func NewAuthority(name string, now time.Time) ([]byte, error) {
	return Authority{}.sign(&x509.Certificate{
		Subject:   pkix.Name{Organization: []string{name}, CommonName: "Patroni authority"},
		NotBefore: now.Add(-backdate), NotAfter: now.AddDate(authorityYears, 0, 0),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	})
}

// ParseAuthority reads the result of NewAuthority.
func ParseAuthority(text []byte) (Authority, error) {
	pair, err := tls.X509KeyPair(text, text)
	if err != nil {
		return Authority{}, err
	}
	if !pair.Leaf.IsCA {
		return Authority{}, errors.New("the file is not a CA certificate")
	}
	return Authority{certificate: pair.Leaf, key: pair.PrivateKey}, nil
}

// CertificatePEM returns the certificate without its key.
func (a Authority) CertificatePEM() []byte { return encodePEM("CERTIFICATE", a.certificate.Raw) }

// Issue returns a PEM certificate and its key. All machines share it, both as their server certificate and as their
// etcd client certificate.
func (a Authority) Issue(name string, addresses []string, now time.Time) ([]byte, error) {
	template := &x509.Certificate{
		// There is no common name, because etcd's HTTP gateway, which Patroni uses, would take it for a user.
		Subject:   pkix.Name{Organization: []string{name}},
		NotBefore: now.Add(-backdate), NotAfter: now.AddDate(serverYears, 0, 0),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	for _, address := range addresses {
		template.IPAddresses = append(template.IPAddresses, net.ParseIP(address))
	}
	return a.sign(template)
}

// sign creates a key and its certificate. If the receiver is the zero value, the certificate is self-signed.
func (a Authority) sign(template *x509.Certificate) ([]byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	if a.certificate == nil {
		a = Authority{certificate: template, key: key}
	}
	certificate, err := x509.CreateCertificate(rand.Reader, template, a.certificate, key.Public(), a.key)
	if err != nil {
		return nil, err
	}
	keyBytes, err := x509.MarshalPKCS8PrivateKey(key)
	return slices.Concat(encodePEM("CERTIFICATE", certificate), encodePEM("PRIVATE KEY", keyBytes)), err
}

// Suits reports whether a result of Issue is valid for all addresses, and has more than half of its life left.
func Suits(issued []byte, addresses []string, now time.Time) bool {
	pair, err := tls.X509KeyPair(issued, issued)
	if err != nil {
		return false
	}
	isUncovered := func(address string) bool { return pair.Leaf.VerifyHostname(address) != nil }
	halfLife := pair.Leaf.NotAfter.Sub(pair.Leaf.NotBefore) / 2
	return !slices.ContainsFunc(addresses, isUncovered) && pair.Leaf.NotAfter.Sub(now) > halfLife
}

func encodePEM(kind string, content []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: content})
}
