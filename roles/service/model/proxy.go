// This file defines the settings of the proxy in front of a service.

package model

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"
)

// Proxy is the `proxy` section of service.yaml.
type Proxy struct {
	// Timeout is how long the process may take to send the response header, once it has received the whole request. 0
	// means no limit.
	Timeout Duration `json:"timeout,omitempty"`
	// KeepAlive says whether connections to the process are reused. By default they are reused once the proxy has seen
	// that this works.
	KeepAlive *bool `json:"keep_alive,omitempty"`
	// ErrorPage is the path of a static file that the proxy sends as the body of its own 502, 503 and 504 responses.
	ErrorPage string `json:"error_page,omitempty"`
	// SinglePage makes the proxy serve a static folder's index.html when a browser requests a page that the folder does
	// not have.
	SinglePage bool `json:"single_page,omitempty"`
	// SinglePageExcept lists the path prefixes to which SinglePage does not apply, so that a browser reaches the
	// process there. The field is a pointer so that a Proxy stays comparable.
	SinglePageExcept *[]string `json:"single_page_except,omitempty"`
	RequestLog       *bool     `json:"request_log,omitempty"` // defaults to true
	// Compress makes the proxy compress text with gzip or zstd for the clients that accept it.
	Compress bool `json:"compress,omitempty"`
	// CacheControl is the value of the Cache-Control header for static files. If it is set, HTML pages are
	// sent with no-cache instead, because a cached page would link to the files of an old release.
	CacheControl string `json:"cache_control,omitempty"`
}

// LogsRequests reports whether the proxy logs requests, which it does by default.
func (p Proxy) LogsRequests() bool { return p.RequestLog == nil || *p.RequestLog }

func (s Service) checkProxy() error {
	p := s.Proxy
	holdsPage := func(m Mount) bool { return strings.HasPrefix(p.ErrorPage, m.Prefix) }
	switch protocol, _ := s.web(); {
	case p != (Proxy{}) && protocol == ProtocolTCP:
		return fmt.Errorf("proxy: these settings are for HTTP, and the service's protocol is %s", protocol)
	case p.ErrorPage != "" && (path.Clean(p.ErrorPage) != p.ErrorPage || !slices.ContainsFunc(s.Mounts(), holdsPage)):
		return fmt.Errorf("proxy.error_page: %.80q is not a path that `static` serves; write it like /assets/502.html, with static: {/assets/: public/assets}",
			p.ErrorPage)
	case p.CacheControl != "" && len(s.Static) == 0:
		return fmt.Errorf("proxy.cache_control: this field applies to static files, and the service has none; add a folder like static: dist")
	case len(p.CacheControl) > 256 || strings.ContainsFunc(p.CacheControl, func(r rune) bool { return r < ' ' || r > '~' || r == ':' }):
		return fmt.Errorf("proxy.cache_control: %.80q is not a valid Cache-Control value; write it like \"max-age=31536000, immutable\"", p.CacheControl)
	case p.SinglePage && len(s.Static) == 0:
		return fmt.Errorf("proxy.single_page: this field needs a folder with an index.html; add one like static: dist")
	}
	if err := s.checkSinglePageExceptions(); err != nil {
		return fmt.Errorf("proxy.single_page_except: %w", err)
	}
	return within("proxy.timeout", p.Timeout, 24*time.Hour)
}

func (s Service) checkSinglePageExceptions() error {
	switch except := s.Proxy.SinglePageExcept; {
	case except == nil:
		return nil
	case !s.Proxy.SinglePage:
		return errors.New("this field lists exceptions to single_page; add single_page: true, or remove it")
	case len(*except) > maxRoutes:
		return fmt.Errorf("%d paths; the limit is %d", len(*except), maxRoutes)
	}
	for _, prefix := range *s.Proxy.SinglePageExcept {
		if err := checkPathPrefix(prefix); err != nil {
			return err
		}
	}
	return nil
}

func (s Settings) checkRedirect() error {
	if s.RedirectTo != "" && (!slices.Contains(s.Domains, s.RedirectTo) || strings.HasPrefix(s.RedirectTo, "*")) {
		return fmt.Errorf("redirect_to: %.140q is not one of the environment's domains; name the one to which the others should redirect, without a wildcard",
			s.RedirectTo)
	}
	return nil
}
