// This file follows the front page's redirects, so that a broken login page fails the check as it fails visitors.

package probe

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// maxRedirects is how many redirects one probe follows.
const maxRedirects = 10

// follow requests the pages to which the front page's answer leads, and fails if one has a server error. It sends every
// request to the probed process. A redirect to another site, such as a provider of sign-ins, is healthy as it is.
func (p *httpProbe) follow(ctx context.Context, from answer) error {
	// The cookies outlast the probe. Otherwise each one could make the application store another session.
	if p.cookies == nil {
		p.cookies, _ = cookiejar.New(nil) // Without options, it cannot fail.
	}
	for range maxRedirects {
		p.cookies.SetCookies(from.page, from.cookies)
		next, isOwn := p.ownPage(from)
		if !isOwn {
			return nil
		}
		if *next == *from.page && !from.setsCookie {
			return p.judgeSelfRedirect(next)
		}
		var err error
		from, err = p.getPage(ctx, next)
		switch {
		case err != nil:
			return fmt.Errorf("GET / redirects to %s: %w", next.EscapedPath(), err)
		case from.status >= http.StatusInternalServerError:
			return fmt.Errorf("GET / redirects to %s, which answered %d", next.EscapedPath(), from.status)
		}
	}
	if _, goesOn := p.ownPage(from); goesOn {
		p.warnOnce(fmt.Sprintf("GET / still redirects after %d redirects, which counts as healthy but proves little; "+
			"set health.http to a path that answers 200", maxRedirects))
	}
	return nil
}

// judgeSelfRedirect fails only if the environment has TLS. Without it, a balancer may add what the application misses.
func (p *httpProbe) judgeSelfRedirect(page *url.URL) error {
	if p.Visitor.HTTPS {
		return errRedirectsToItself("https://" + page.Host + page.EscapedPath())
	}
	return nil
}

func errRedirectsToItself(page string) error {
	return fmt.Errorf("GET %s redirects to itself, so visitors would get no page; "+
		"let the application trust the header X-Forwarded-Proto, in Django with SECURE_PROXY_SSL_HEADER", page)
}

func (p *httpProbe) warnOnce(text string) {
	if !p.warned {
		p.warned = true
		p.observer.Warn(wire.WarnRedirect, text)
	}
}

// ownPage returns the page to which an answer redirects, if a visitor's request for it would reach this service.
func (p *httpProbe) ownPage(from answer) (_ *url.URL, isOwn bool) {
	to, err := from.page.Parse(from.location)
	if from.location == "" || err != nil {
		return nil, false
	}
	defaultPort, isWeb := map[string]string{"http": ":80", "https": ":443"}[to.Scheme]
	host := strings.TrimSuffix(strings.ToLower(to.Host), defaultPort)
	domains := strings.Fields(p.Visitor.OwnDomains)
	isDomain := slices.Contains(domains, host) || slices.Contains(domains, model.Wildcard(host))
	isSameSite := isDomain || host == from.page.Host
	if !isWeb || !isSameSite || isRoutedAway(p.Visitor, to.Path) {
		return nil, false
	}
	page := &url.URL{
		Scheme: to.Scheme, Host: host,
		Path: cmp.Or(to.Path, "/"), RawPath: to.RawPath, RawQuery: strings.ReplaceAll(to.RawQuery, " ", "%20"),
	}
	if p.Visitor.HTTPS { // The proxy sends a visitor from HTTP back to HTTPS.
		page.Scheme = "https"
	}
	return page, true
}

// isRoutedAway reports whether a route gives a path to another environment.
func isRoutedAway(v model.Visitor, path string) bool {
	longest := func(prefixes string) (length int) {
		for prefix := range strings.FieldsSeq(prefixes) {
			prefix = strings.TrimSuffix(prefix, "/") + "/"
			if strings.HasPrefix(path+"/", prefix) {
				length = max(length, len(prefix))
			}
		}
		return length
	}
	return longest(v.OtherPaths) > longest(v.OwnPaths)
}

// getPage asks the probed process for a page of one of its domains.
func (p *httpProbe) getPage(ctx context.Context, page *url.URL) (answer, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.Address+page.RequestURI(), nil)
	if err != nil {
		return answer{}, err
	}
	for _, cookie := range p.cookies.Cookies(page) {
		req.AddCookie(cookie)
	}
	p.Lines.expectPage(page)
	return p.send(req, page)
}
