// This file asks a site for its front page after forgeyard ship or the end of a maintenance, and says what a success has not proved.

package servicecmd

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const siteTimeout = 10 * time.Second

// noteCaveats says what the user should know after a version has passed its watch.
func (s *shipper) noteCaveats(ctx context.Context) {
	e, err := s.readEnvironment(ctx)
	if err != nil {
		return // The version is live, and env status has the same facts.
	}
	if s.fromFile != nil && s.channel != "" && e.Changed {
		s.Note("warning: the version was already live, so the new settings do not apply until you run: forgeyard env deploy %s", s.environment)
	}
	s.noteMismatch(e)
	if len(e.Unprotected) > 0 {
		s.progress("note: no backup precedes the migration, so env undo cannot take it back; add to the environment's file: rollout: {backup_first: [%s]}",
			strings.Join(e.Unprotected, ", "))
	}
	if e.Maintenance != nil {
		s.progress("note: the site is in maintenance, so the watch has proved nothing about visitors; to open and check it: forgeyard env maintenance off %s",
			e.Name)
	}
}

// checkReopened asks a site once after its maintenance has ended. For a server error, it fails with the way back.
func (a *app) checkReopened(ctx context.Context, e model.Environment) error {
	i := slices.IndexFunc(e.Domains, func(d model.Domain) bool {
		return d.Works() && !strings.HasPrefix(d.Name, "*") && d.Name == cmp.Or(e.Settings.RedirectTo, d.Name)
	})
	if i < 0 || e.Live == nil || e.Live.Action == model.Stop {
		return nil
	}
	err := a.reportSite(ctx, e.Name, siteOf(e.Domains[i]), !envops.EnforcesRules(e))
	broken, failed := errors.AsType[*access.Fault](err)
	if !failed {
		return err
	}
	back := "to go back to the previous version: forgeyard env rollback " + e.Name + " --wait"
	if e.Mismatch != nil {
		problem, ways := e.Mismatch.Explain(e.Name)
		back = problem + "; " + ways[0]
	} else if plan, err := shell.Call2(ctx, a.App, (*client.Client).PlanRollback, e.Name, ""); err == nil && plan.Undo != nil {
		back = planAdvice(*plan.Undo)
	}
	return broken.Because("the maintenance has ended and %s", broken.Message).Hinted("%s", back)
}

func siteOf(d model.Domain) url.URL {
	if d.TLS == model.TLSNone {
		return url.URL{Scheme: "http", Host: d.Name}
	}
	return url.URL{Scheme: "https", Host: d.Name}
}

// reportSite prints the status of a site's front page, and fails for a server error. A site that cannot be reached is only a
// warning, because a CI job or a server behind NAT may have no route to it.
func (a *app) reportSite(ctx context.Context, environment string, site url.URL, inMaintenance bool) error {
	// Skip the check for a wildcard domain, and if an embedding program has replaced the network with its own transport.
	if a.Transport != nil || strings.HasPrefix(site.Host, "*") {
		a.progress("%s is live at %s; that address was not checked", environment, site.String())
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
		a.Note("warning: %s is live, but this machine got no answer from %s: %v", environment, site.String(), err)
		return nil
	case status == http.StatusServiceUnavailable && inMaintenance:
		remark += "; it is in maintenance"
	case status >= http.StatusInternalServerError:
		return ErrUnreachable.Because("the version is live, but %s answers with the status %d", site.String(), status).
			Hinted("see: forgeyard env logs %s", environment)
	}
	a.progress("%s answers at %s with the status %d%s", environment, site.String(), status, remark)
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
