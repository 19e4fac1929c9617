// This file asks a site for its front page after forgeyard ship has deployed it.

package servicecmd

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

const siteTimeout = 10 * time.Second

// reportSite prints the status of a site's front page, and fails for a server error. A site that cannot be reached is only a
// warning, because a CI job or a server behind NAT may have no route to it.
func (s *shipper) reportSite(ctx context.Context, site url.URL, inMaintenance bool) error {
	// Skip the check for a wildcard domain, and if an embedding program has replaced the network with its own transport.
	if s.Transport != nil || strings.HasPrefix(site.Host, "*") {
		s.progress("%s is live at %s; that address was not checked", s.environment, site.String())
		return nil
	}
	status, err := askSite(ctx, site, true)
	remark := ""
	if _, untrusted := errors.AsType[*tls.CertificateVerificationError](err); untrusted {
		remark = "; this machine does not trust its certificate"
		status, err = askSite(ctx, site, false)
	}
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case err != nil:
		s.Note("warning: %s is live, but this machine got no answer from %s: %v", s.environment, site.String(), err)
		return nil
	case status == http.StatusServiceUnavailable && inMaintenance:
		remark += "; it is in maintenance"
	case status >= http.StatusInternalServerError:
		return ErrUnreachable.Because("the version is live, but %s answers with the status %d", site.String(), status).
			Hinted("see: forgeyard env logs %s", s.environment)
	}
	s.progress("%s answers at %s with the status %d%s", s.environment, site.String(), status, remark)
	return nil
}

// askSite requests the site's front page and returns the status. It follows no redirects, and sends no credentials.
func askSite(ctx context.Context, site url.URL, verify bool) (status int, err error) {
	ctx, cancel := context.WithTimeout(ctx, siteTimeout)
	defer cancel()
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: !verify}}
	if model.IsLocal(site.Hostname()) { // Connect to 127.0.0.1 directly for localhost names, as browsers do. Many DNS servers do not resolve them.
		transport.Proxy, transport.DialContext = nil, func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, net.JoinHostPort("127.0.0.1", cmp.Or(site.Port(), site.Scheme)))
		}
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, site.String(), nil)
	if err != nil {
		return 0, err
	}
	req.Header.Set("User-Agent", "forgeyard-ship")
	res, err := transport.RoundTrip(req)
	if err != nil {
		return 0, err
	}
	defer res.Body.Close()
	return res.StatusCode, nil
}
