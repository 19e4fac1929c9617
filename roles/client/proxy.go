// This file reaches an https endpoint through the proxy that HTTPS_PROXY names.

package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/url"

	"golang.org/x/net/http/httpproxy"
)

// useProxy makes tr tunnel through the HTTP proxy that the environment variables name, unless the endpoint is on loopback or in NO_PROXY.
func useProxy(tr *http.Transport, endpoint *url.URL) error {
	if endpoint.Scheme != "https" {
		return nil
	}
	found, err := httpproxy.FromEnvironment().ProxyFunc()(endpoint)
	if err != nil || found == nil {
		return err
	}
	proxy, dialer := *found, &net.Dialer{Timeout: TryTimeout}
	tr.DialContext = dialer.DialContext
	// Do the TLS handshake with an https proxy here, because net/http would verify the proxy's certificate with the TLS settings that are meant for the
	// endpoint.
	if proxy.Scheme == "https" {
		proxy.Scheme, proxy.Host = "http", net.JoinHostPort(proxy.Hostname(), cmp.Or(proxy.Port(), "443"))
		tr.DialContext = (&tls.Dialer{NetDialer: dialer}).DialContext
	}
	tr.Proxy = http.ProxyURL(&proxy)
	tr.OnProxyConnectResponse = func(_ context.Context, _ *url.URL, _ *http.Request, answer *http.Response) error {
		if answer.StatusCode == http.StatusOK {
			return nil
		}
		return &net.OpError{Op: proxyConnect, Err: errors.New(proxy.Host + " answered " + answer.Status)}
	}
	return nil
}

// proxyConnect is the value of net.OpError.Op in net/http's errors about the connection to a proxy.
const proxyConnect = "proxyconnect"
