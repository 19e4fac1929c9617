// This file sets up the connection to the ACME certificate authority.

package service

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"time"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

func authorityTransport(settings config.ACME) (http.RoundTripper, error) {
	t := &http.Transport{Proxy: http.ProxyFromEnvironment, ForceAttemptHTTP2: true, IdleConnTimeout: 10 * time.Second}
	if settings.CA == "" {
		return t, nil
	}
	text, err := textfile.Read(settings.CA)
	if err != nil {
		return nil, fmt.Errorf("acme.ca: %w", err)
	}
	t.TLSClientConfig = &tls.Config{RootCAs: x509.NewCertPool()}
	if !t.TLSClientConfig.RootCAs.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("acme.ca: %s contains no PEM-encoded certificate", settings.CA)
	}
	return t, nil
}
