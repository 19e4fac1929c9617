// This file implements the API certificate: a certificate with host names, for clients such as curl, Prometheus and browsers.

package pki

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/forgeyard/forgeyard/transport/lazyregexp"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// Names of the files of the authority that signs API certificates. It is separate
// from the cluster's authority because browsers do not accept Ed25519.
const (
	APICAFile    = "api-ca.crt"
	apiCAKeyFile = "api-ca.key"
)

// wantsNode is an ALPN name with which a client asks for the daemon's node certificate instead of its API certificate.
// Clients send it if they do not verify a host name. It is only a signal, and is never negotiated as the protocol.
const wantsNode = "forgeyard-node/1"

// apiCertificate is a certificate and key that are reloaded when their files change.
type apiCertificate struct {
	certFile, keyFile string

	mu    sync.Mutex
	stamp [2]fileStamp
	cert  *tls.Certificate
}

// ServeAPICertificate makes ServerTLS present the given certificate to all clients except Forgeyard's
// own. It returns the certificate's DNS names. Errors match ErrFiles.
func (i *Identity) ServeAPICertificate(certFile, keyFile string) ([]string, error) {
	api := &apiCertificate{certFile: certFile, keyFile: keyFile}
	if err := api.reload(); err != nil {
		return nil, err
	}
	i.api.Store(api)
	return api.current().Leaf.DNSNames, nil
}

func (i *Identity) serverCertificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	if api := i.api.Load(); api != nil && !slices.Contains(hello.SupportedProtos, wantsNode) {
		return api.current(), nil
	}
	return i.GetCertificate(hello)
}

func (a *apiCertificate) current() *tls.Certificate {
	_ = a.reload() // The error is ignored: the previous certificate and key stay in use, and WarnOfExpiry logs it.
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.cert
}

func (a *apiCertificate) reload() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	var stamp [2]fileStamp
	for n, file := range []string{a.certFile, a.keyFile} {
		st, err := os.Stat(file)
		if err != nil {
			return ErrFiles.Wrap(err, "the API certificate cannot be read")
		}
		stamp[n] = fileStamp{mod: st.ModTime(), size: st.Size()}
	}
	if stamp == a.stamp {
		return nil
	}
	pair, err := textfile.ReadKeyPair(a.certFile, a.keyFile)
	if err != nil {
		return ErrFiles.Wrap(err, "the API certificate %s and its key cannot be used", a.certFile)
	}
	a.cert, a.stamp = &pair, stamp
	return nil
}

var hostName = lazyregexp.New(`^(?i)[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?(\.[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?)*$`)

// CheckHost returns an error unless host is a DNS name or an IP address.
func CheckHost(host string) error {
	if net.ParseIP(host) == nil && (len(host) > 253 || !hostName.MatchString(host)) {
		return fmt.Errorf("%q is neither a host name nor an IP address", host)
	}
	return nil
}

// IssueAPI signs a server certificate for the hosts with the API authority in
// dir, which is created on first use. The result has no Subject.
func IssueAPI(dir string, hosts []string, v Validity) (*Issued, error) {
	if len(hosts) == 0 {
		return nil, errors.New("an API certificate needs at least one host name or IP address")
	}
	v = v.or(CertificateLifetime)
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "forgeyard API"}, NotBefore: v.NotBefore, NotAfter: v.NotAfter,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	for _, host := range hosts {
		if err := CheckHost(host); err != nil {
			return nil, err
		}
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	ca, err := apiAuthority(dir)
	if err != nil {
		return nil, err
	}
	if template.NotAfter.After(ca.Leaf.NotAfter) {
		template.NotAfter = ca.Leaf.NotAfter
	}
	issued, err := issueECDSA(template, ca.Leaf, ca.PrivateKey.(crypto.Signer))
	if err != nil {
		return nil, err
	}
	// Append the certificate authority's own certificate, because a daemon has no other way to learn when that authority expires.
	issued.CertPEM = append(issued.CertPEM, encodeCert(ca.Leaf)...)
	return issued, nil
}

func apiAuthority(dir string) (tls.Certificate, error) {
	certFile, keyFile := filepath.Join(dir, APICAFile), filepath.Join(dir, apiCAKeyFile)
	if _, err := os.Stat(certFile); errors.Is(err, fs.ErrNotExist) {
		v := Validity{}.or(AuthorityLifetime)
		made, err := issueECDSA(&x509.Certificate{
			Subject: pkix.Name{CommonName: "forgeyard API authority " + rand.Text()[:8]}, NotBefore: v.NotBefore, NotAfter: v.NotAfter,
			IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign,
		}, nil, nil)
		if err == nil {
			err = writePair(dir, APICAFile, made.CertPEM, apiCAKeyFile, made.KeyPEM)
		}
		if err != nil {
			return tls.Certificate{}, err
		}
	}
	ca, err := textfile.ReadKeyPair(certFile, keyFile)
	if err != nil {
		return ca, ErrFiles.Wrap(err, "the API's certificate authority in %s cannot be used", dir)
	}
	return ca, nil
}

// issueECDSA signs the template for a new P-256 key; a nil parent means self-signed.
func issueECDSA(template, parent *x509.Certificate, signer crypto.Signer) (*Issued, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("certificate key: %w", err)
	}
	if parent == nil {
		signer = key
	}
	cert, err := sign(template, parent, key.Public(), signer)
	if err != nil {
		return nil, err
	}
	keyPEM, err := encodeKey(key)
	if err != nil {
		return nil, err
	}
	return &Issued{Certificate: cert, CertPEM: encodeCert(cert), KeyPEM: keyPEM}, nil
}
