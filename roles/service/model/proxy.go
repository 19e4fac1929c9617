// The settings of the proxy in front of a service.

package model

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"time"
)

// Proxy is the part `proxy` of service.yaml.
type Proxy struct {
	// Timeout is how long the process may take for the header of an answer, once it has the whole request; 0: no limit.
	Timeout Duration `json:"timeout,omitempty"`
	// KeepAlive says whether a connection to the process is used for more than one request; nil: once that has been seen to work.
	KeepAlive *bool `json:"keep_alive,omitempty"`
	// ErrorPage is the path of a static file that is the body of the proxy's own 502, 503 and 504.
	ErrorPage string `json:"error_page,omitempty"`
	// SinglePage answers a browser's request for a page that a static folder lacks with that folder's index.html.
	SinglePage bool  `json:"single_page,omitempty"`
	RequestLog *bool `json:"request_log,omitempty"` // nil: true
}

// LogsRequests is RequestLog or its default.
func (p Proxy) LogsRequests() bool { return p.RequestLog == nil || *p.RequestLog }

func (s Service) checkProxy() error {
	p := s.Proxy
	holdsPage := func(m Mount) bool { return strings.HasPrefix(p.ErrorPage, m.Prefix) }
	switch protocol, _ := s.web(); {
	case p != (Proxy{}) && protocol == ProtocolTCP:
		return fmt.Errorf("proxy: these settings are for HTTP, and the service's protocol is %s", protocol)
	case p.ErrorPage != "" && (path.Clean(p.ErrorPage) != p.ErrorPage || !slices.ContainsFunc(s.Mounts(), holdsPage)):
		return fmt.Errorf("proxy.error_page: %.80q is not a path that static serves; write it like /assets/502.html, with static: {/assets/: public/assets}",
			p.ErrorPage)
	case p.SinglePage && len(s.Static) == 0:
		return fmt.Errorf("proxy.single_page: it needs a folder with an index.html; add one like static: dist")
	}
	return within("proxy.timeout", p.Timeout, 24*time.Hour)
}

func (s Settings) checkRedirect() error {
	if s.RedirectTo != "" && (!slices.Contains(s.Domains, s.RedirectTo) || strings.HasPrefix(s.RedirectTo, "*")) {
		return fmt.Errorf("redirect_to: %.140q is not one of the environment's domains; name the one to which the others lead, without a wildcard",
			s.RedirectTo)
	}
	return nil
}
