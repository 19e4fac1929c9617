// This file defines the client's credentials, which are a token or a certificate, and the authorities that it trusts
// for https.

package client

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/transport/pki"
)

// Token is a bearer token. Printing it shows nothing.
type Token string

// String hides the token.
func (t Token) String() string { return "(hidden)" }

// GoString hides the token.
func (t Token) GoString() string { return "(hidden)" }

// Security holds a client's credentials and trusted authorities. The zero value calls without a credential, and trusts
// the system's authorities.
type Security struct {
	Token Token // sent with every request, but never in plain text to another machine
	// Authorities holds the cluster's certificate authorities, which verify https endpoints.
	// If it is nil, endpoints need an ordinary certificate for their host name.
	Authorities *pki.Authorities
	Certificate *tls.Certificate // the client certificate for https endpoints, or nil
	// Roots holds the CAs for verifying an ordinary HTTPS certificate. It defaults to the system's CAs, and is ignored if Authorities is set.
	Roots *x509.CertPool
}

// bearer adds the token to each request.
type bearer struct {
	*http.Transport
	token Token
}

// RoundTrip sends a copy of the request: a transport must not change its argument.
func (b bearer) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("Authorization", "Bearer "+string(b.token))
	return b.Transport.RoundTrip(r)
}

// protect applies the TLS settings and the token to the transport of one endpoint.
func (s Security) protect(name, scheme, host string, tr *http.Transport) (http.RoundTripper, error) {
	if scheme == "https" {
		tr.TLSClientConfig = s.tlsConfig()
		tr.TLSHandshakeTimeout, tr.ForceAttemptHTTP2 = ReadTimeout, true
	}
	switch {
	case s.Token == "" || scheme == "unix": // access to the socket is sufficient authentication
		return tr, nil
	case scheme == "http" && !loopback(host):
		return nil, fmt.Errorf("endpoint %q: the token would travel in plain text; write https://", name)
	}
	return bearer{tr, s.Token}, nil
}

func (s Security) tlsConfig() *tls.Config {
	if s.Authorities != nil {
		return s.Authorities.ClientTLS(s.Certificate, time.Now)
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: s.Roots}
	if s.Certificate != nil {
		config.Certificates = []tls.Certificate{*s.Certificate}
	}
	return config
}

// defaultPort returns the port for an endpoint that specifies none. That is 443 for an https URL if no
// cluster CA is configured, and otherwise the daemon's default, 7480.
func (s Security) defaultPort(endpoint string) string {
	if s.Authorities == nil && strings.HasPrefix(endpoint, "https://") {
		return "443"
	}
	return "7480"
}

func loopback(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

// unreachableHint returns the advice for endpoints that gave no answer, from their errors.
func unreachableHint(failures ...error) string {
	if errors.Is(errors.Join(failures...), pki.ErrExpired) {
		return "renew the fleet's certificates: forgeyard fleet renew; see: forgeyard explain " + pki.ErrExpired.Code
	}
	return "is a daemon running? name one with --endpoint or FORGEYARD_ENDPOINTS; on its machine, unix:///path of its admin socket works too"
}

// handshake describes a failed TLS handshake, and returns "" for any other error. After such a failure, no part of the
// request has been sent.
func handshake(err error) string {
	var refused *pki.Error
	var plain tls.RecordHeaderError
	var unverified *tls.CertificateVerificationError
	var op *net.OpError
	switch {
	case errors.As(err, &op) && op.Op == proxyConnect:
		return "the proxy of HTTPS_PROXY has failed: " + op.Err.Error() + "; to bypass the proxy, add the endpoint to NO_PROXY"
	case errors.As(err, &unverified):
		return "it is not trusted: " + unverified.Err.Error() + "; give the cluster's ca.crt, or the authority of a proxy, with --ca or FORGEYARD_CA"
	case errors.As(err, &refused) && errors.Is(refused, pki.ErrExpired):
		return "a certificate has expired, or a clock is wrong: " + refused.Code + ": " + refused.Message
	case errors.As(err, &refused):
		return "it is not trusted: " + refused.Code + ": " + refused.Message + " (with the cluster's ca.crt, only a daemon itself is accepted, and no proxy)"
	case errors.As(err, &plain):
		return "it does not speak TLS; write http://"
	}
	return ""
}
