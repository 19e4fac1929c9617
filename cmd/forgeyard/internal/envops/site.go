// This file checks from this machine whether visitors can reach a site.

package envops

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

	"github.com/forgeyard/forgeyard/cluster/access"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	siteTimeout  = 10 * time.Second
	maxRedirects = 10
)

// CertificatePatience is how long a command waits for a first certificate.
const CertificatePatience = 2 * time.Minute

// ErrUnreachable means that a name has no DNS record or no certificate, or that its site fails.
var ErrUnreachable = &access.Fault{Code: "FY-DOMAIN-003", Message: "visitors cannot reach the domain"}

// CheckRecords returns an error if a domain has no DNS record, because certificate authorities rate-limit failed
// validations. It ignores other lookup failures, since a CI job may have no name server.
func CheckRecords(ctx context.Context, names []string) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	for _, name := range names {
		if service.IsLocal(name) || strings.HasPrefix(name, "*") {
			continue
		}
		_, err := net.DefaultResolver.LookupHost(ctx, name)
		if failure, ok := errors.AsType[*net.DNSError](err); ok && failure.IsNotFound {
			return ErrUnreachable.Because("no DNS record was found for %s; nothing was changed", name).
				Hinted("create an A record with the server's public address, and repeat the command once the name "+
					"resolves; check with: getent hosts %s", name)
		}
	}
	return nil
}

// SiteOf returns the address at which visitors reach a domain.
func SiteOf(d service.Domain) url.URL {
	if d.TLS == service.TLSNone {
		return url.URL{Scheme: "http", Host: d.Name}
	}
	return url.URL{Scheme: "https", Host: d.Name}
}

// Visit is a request for a site's front page, as a visitor would send it.
type Visit struct {
	Environment   string
	InMaintenance bool // InMaintenance accepts the status of the maintenance page.
	Skip          bool // Skip sends no request, for a program that has replaced the network with its own transport.
}

// Report prints the status of a site's front page, and fails for a server error. A site that cannot be reached is only
// a warning, because a CI job or a server behind NAT may have no route to it.
func (v Visit) Report(ctx context.Context, site url.URL, out Output) error {
	environment := v.Environment
	if v.Skip || strings.HasPrefix(site.Host, "*") {
		out.Progress("%s is live at %s; that address was not checked", environment, site.String())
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
		out.Note("warning: %s is live, but this machine got no answer from %s: %v", environment, site.String(), err)
		return nil
	case status == http.StatusServiceUnavailable && v.InMaintenance:
		remark += "; it is in maintenance"
	case status >= http.StatusInternalServerError:
		return ErrUnreachable.Because("the version is live, but %s answers with the status %d", site.String(), status).
			Hinted("see: forgeyard env logs %s", environment)
	}
	out.Progress("%s answers at %s with the status %d%s", environment, site.String(), status, remark)
	return nil
}

// askSite requests the site's front page and returns the status. It follows redirects within the site,
// such as one to a login page, and sends no credentials.
func askSite(ctx context.Context, site url.URL, verify bool) (status int, err error) {
	ctx, cancel := context.WithTimeout(ctx, siteTimeout)
	defer cancel()
	transport := &http.Transport{
		Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true,
		TLSClientConfig: &tls.Config{InsecureSkipVerify: !verify},
	}
	// Like a browser, it connects to 127.0.0.1 for localhost names, because many DNS servers do not resolve them.
	if service.IsLocal(site.Hostname()) {
		loopback := net.JoinHostPort("127.0.0.1", cmp.Or(site.Port(), site.Scheme))
		transport.Proxy = nil
		transport.DialContext = func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, loopback)
		}
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, site.String(), nil)
	if err != nil {
		return 0, err
	}
	req.Header.Set("User-Agent", "forgeyard-ship")
	visitor := http.Client{Transport: transport}
	visitor.CheckRedirect = func(next *http.Request, earlier []*http.Request) error {
		isSameSite := next.URL.Scheme == site.Scheme && next.URL.Host == site.Host
		if !isSameSite || len(earlier) > maxRedirects {
			return http.ErrUseLastResponse
		}
		return nil
	}
	res, err := visitor.Do(req)
	if err != nil {
		return 0, err
	}
	defer res.Body.Close()
	return res.StatusCode, nil
}
