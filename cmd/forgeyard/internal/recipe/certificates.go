// This file issues the certificates of a Patroni cluster. The cluster has its own CA, which lets each machine get a
// renewed certificate while the others still have the old one.

package recipe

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
	// backdate is how far in the past a new certificate's validity starts, to allow for machines whose clocks are behind.
	backdate = 24 * time.Hour
)

// authority is a certificate authority with its key.
type authority struct {
	certificate *x509.Certificate
	key         crypto.PrivateKey
}

// newAuthority returns the certificate and the key of a new authority, as PEM.
func newAuthority(name string, now time.Time) ([]byte, error) {
	return authority{}.sign(&x509.Certificate{
		Subject:   pkix.Name{Organization: []string{name}, CommonName: "Patroni authority"},
		NotBefore: now.Add(-backdate), NotAfter: now.AddDate(authorityYears, 0, 0),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	})
}

func parseAuthority(text []byte) (authority, error) {
	pair, err := tls.X509KeyPair(text, text)
	if err != nil {
		return authority{}, err
	}
	if !pair.Leaf.IsCA {
		return authority{}, errors.New("the file is not a CA certificate")
	}
	return authority{certificate: pair.Leaf, key: pair.PrivateKey}, nil
}

func (a authority) certificatePEM() []byte { return encodePEM("CERTIFICATE", a.certificate.Raw) }

// issue returns a PEM certificate and its key. All machines share it, both as their server certificate and as their etcd client certificate.
func (a authority) issue(name string, addresses []string, now time.Time) ([]byte, error) {
	template := &x509.Certificate{
		// There is no common name, because etcd's HTTP gateway, which Patroni uses, would take it for a user's name.
		Subject:   pkix.Name{Organization: []string{name}},
		NotBefore: now.Add(-backdate), NotAfter: now.AddDate(serverYears, 0, 0),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	for _, address := range addresses {
		template.IPAddresses = append(template.IPAddresses, net.ParseIP(address))
	}
	return a.sign(template)
}

// sign creates a key and its certificate. If the receiver is the zero value, the certificate is self-signed.
func (a authority) sign(template *x509.Certificate) ([]byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	if a.certificate == nil {
		a = authority{certificate: template, key: key}
	}
	certificate, err := x509.CreateCertificate(rand.Reader, template, a.certificate, key.Public(), a.key)
	if err != nil {
		return nil, err
	}
	keyBytes, err := x509.MarshalPKCS8PrivateKey(key)
	return slices.Concat(encodePEM("CERTIFICATE", certificate), encodePEM("PRIVATE KEY", keyBytes)), err
}

func encodePEM(kind string, content []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: content})
}
