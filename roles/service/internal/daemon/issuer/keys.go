// This file generates keys, stores certificates, and implements the fleet's own certificate authority for the subdomains of localhost.

package issuer

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func newKey() (*ecdsa.PrivateKey, string) {
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader) // GenerateKey cannot fail for P-256
	der, _ := x509.MarshalECPrivateKey(key)
	return key, string(pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der}))
}

func parseKey(text string) (*ecdsa.PrivateKey, error) {
	block, _ := pem.Decode([]byte(text))
	if block == nil {
		return nil, errors.New("a stored private key is missing")
	}
	return x509.ParseECPrivateKey(block.Bytes)
}

func certificatePEM(der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
}

// keep stores a certificate and finishes its ACME order. info is nil if the authority gives no renewal information.
func (a *attempt) keep(ctx context.Context, chain, key string, info *acme.RenewalInfo) error {
	pair, err := tls.X509KeyPair([]byte(chain), []byte(key))
	if err == nil {
		err = pair.Leaf.VerifyHostname(strings.Replace(a.Name, "*", "any", 1))
	}
	if err != nil {
		return refusal{fmt.Errorf("the certificate issued by the ACME authority cannot be used: %w", err)}
	}
	leaf, directory := pair.Leaf, a.Issuance.Directory
	next := record.Issuance{
		Certificate: record.Describe(a.Name, leaf, pair.Certificate), IssuedBy: directory, Directory: directory,
		RenewAt: leaf.NotAfter.Add(-leaf.NotAfter.Sub(leaf.NotBefore) / 3),
	}
	if info != nil {
		a.applyRenewalInfo(&next, *info)
	}
	// Wait at least 1% of the certificate's lifetime before ordering another. Otherwise a wrong clock or
	// renewal window could exhaust the CA's limit of five certificates per domain per week.
	next.RetryAt = a.now().Add(leaf.NotAfter.Sub(leaf.NotBefore) / 100)
	if err := a.save(ctx, next, map[string]string{string(model.TLSAuto): chain + "\n" + key}); err != nil {
		return err
	}
	a.Logger.Info("a certificate was issued", "domain", a.Name, "expires", leaf.NotAfter, "renewal", next.RenewAt)
	return nil
}

// newLocalAuthority creates an authority that can sign nothing outside of localhost, so a developer risks little by
// trusting it.
func (a *attempt) newLocalAuthority() (private, public string, err error) {
	key, text := newKey()
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: "Forgeyard localhost " + rand.Text()[:8]},
		NotBefore: a.now().Add(-time.Hour), NotAfter: a.now().AddDate(30, 0, 0),
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign,
		PermittedDNSDomainsCritical: true, PermittedDNSDomains: []string{"localhost"},
		ExcludedIPRanges: []*net.IPNet{{IP: net.IPv4zero.To4(), Mask: net.CIDRMask(0, 32)}, {IP: net.IPv6zero, Mask: net.CIDRMask(0, 128)}},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	return certificatePEM(der) + text, certificatePEM(der), err
}

func (a *attempt) signLocally(ctx, _ context.Context) error {
	stored, err := a.ownKey(ctx, record.LocalKey, a.newLocalAuthority)
	if err != nil {
		return err
	}
	authority, err := tls.X509KeyPair([]byte(stored), []byte(stored))
	if err != nil {
		return err
	}
	key, text := newKey()
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		DNSNames: []string{a.Name}, NotBefore: a.now().Add(-time.Hour), NotAfter: a.now().AddDate(0, 0, 90),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}, authority.Leaf, key.Public(), authority.PrivateKey)
	if err != nil {
		return err
	}
	return a.keep(ctx, certificatePEM(der), text, nil)
}
