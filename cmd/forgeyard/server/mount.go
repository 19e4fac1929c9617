// This file turns routes into handlers that admit only callers with the route's permission. The default is to deny.

package server

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// errMethod means that the path exists but does not support the method.
var errMethod = &access.Fault{Status: http.StatusMethodNotAllowed, Code: "FY-API-009", Message: "this path does not support that HTTP method"}

// unmatched is the metric label for requests that match no route.
const unmatched = "unmatched"

// mount builds the mux. If two patterns conflict, which is a bug in this binary, net/http panics.
// mount returns that as an error, so that the daemon can report the patterns.
func (s *Server) mount(routes []access.Route, web bool) (mux *http.ServeMux, err error) {
	mux = http.NewServeMux()
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("mount routes: %v", r)
		}
	}()
	methods := map[string][]string{}
	for _, r := range routes {
		if err := s.mountable(r); err != nil {
			return nil, fmt.Errorf("mount %s %s: %w", r.Method, r.Pattern, err)
		}
		served := s.whileTrusted(r, web, s.inFlight.track(r, s.confirmed(r, s.flow(r))))
		mux.Handle(r.Method+" "+r.Pattern, s.metrics.observe(r, s.logFailures(s.limit(r, web, s.guard(r, web, served)))))
		methods[r.Pattern] = append(methods[r.Pattern], r.Method)
	}
	other := access.Route{Pattern: unmatched}
	for pattern, allowed := range methods {
		mux.Handle(pattern, s.metrics.observe(other, wrongMethod(allowed)))
	}
	notFound := s.metrics.observe(other, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		access.WriteError(w, access.ErrNotFound.Hinted("this daemon may be older or newer than its caller: "+
			"compare forgeyard version and forgeyard cluster members").Because("no such path: %s", r.URL.Path))
	}))
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		if methods[missingPage] == nil || !asksForPage(r) {
			notFound.ServeHTTP(w, r)
			return
		}
		r = r.Clone(r.Context())
		r.URL.Path, r.URL.RawPath = missingPage, ""
		mux.ServeHTTP(w, r)
	})
	return mux, nil
}

// missingPage is the console's page for a path that no route has.
const missingPage = "/console/missing"

// asksForPage reports whether a request comes from a person with a browser, and not from a client of the API.
func asksForPage(r *http.Request) bool {
	isForConsole := strings.HasPrefix(r.URL.Path, "/console/") || strings.Contains(r.Header.Get("Accept"), "text/html")
	return r.Method == http.MethodGet && isForConsole && !strings.HasPrefix(r.URL.Path, "/v1/")
}

// mountable validates a route before it is registered. A route that needs no authentication must be on
// the allowlist in this function, so that none becomes public by accident.
func (s *Server) mountable(r access.Route) error {
	switch {
	case r.Method == "" || r.Handler == nil:
		return errors.New("a route must have a method and a handler")
	case r.Permission.Known(), slices.Contains(s.cfg.Custom, r.Permission):
		return nil
	case r.Permission != access.Public:
		return fmt.Errorf("unknown permission %q", r.Permission)
	case r.Method == http.MethodGet && slices.Contains([]string{"/livez", "/readyz", "/health", "/status"}, r.Pattern):
		return nil
	case r.Method == http.MethodGet && slices.Contains([]string{"/{$}", "/console/signin", "/console/assets/{file}"}, r.Pattern):
		return nil // These routes may be public. They only serve or redirect to the sign-in page, and reveal nothing about the fleet.
	case slices.Contains([]string{
		"GET /console/signin/start", "GET /console/signin/callback", "GET /v1/login", "POST /v1/login", "POST /v1/logout",
	}, r.Method+" "+r.Pattern):
		return nil // The sign-in routes may be public, because each step verifies the result of the previous one.
	case r.Method == http.MethodGet && r.Pattern == "/metrics" && s.cfg.Access.PublicMetrics:
		return nil
	}
	return errors.New("the route has no permission and is not listed as public")
}

// guard authenticates a request, and passes it on only if the caller has the route's permission.
func (s *Server) guard(route access.Route, web bool, next http.Handler) http.Handler {
	if route.Permission == access.Public {
		return next
	}
	known := s.authorize(route, next)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if form, ok := route.Handler.(tokenForm); ok {
			r = withBearer(r, form.Token(w, r))
		}
		caller, err := s.limitedCallerOf(w, r, route, web)
		if err != nil {
			s.deny(w, r, route, err)
			return
		}
		known.ServeHTTP(w, r.WithContext(access.WithCaller(r.Context(), caller)))
	})
}

// authorize passes a request on if the caller in its context may use the route now.
func (s *Server) authorize(route access.Route, next http.Handler) http.Handler {
	allowed := s.audited(route.Audit, next)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		handler := allowed
		if err := s.refusal(w, r, route); err != nil {
			handler = s.audited(refusedAction(route), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { s.deny(w, r, route, err) }))
		}
		handler.ServeHTTP(w, r)
	})
}

// tokenForm is implemented by a handler whose callers type their token into a form. The server treats
// that token like one in the Authorization header, so the same checks and limits apply.
type tokenForm interface {
	Token(w http.ResponseWriter, r *http.Request) string
}

// withBearer returns a copy of r whose only bearer token is text. Even an empty one keeps the connection's certificate from counting.
func withBearer(r *http.Request, text string) *http.Request {
	r = r.Clone(r.Context())
	r.Header.Set("Authorization", "Bearer "+text)
	return r
}

// refuser is implemented by handlers that serve browsers. Its method renders the error for a refused request as a web page.
type refuser interface {
	Refuse(w http.ResponseWriter, r *http.Request, err error)
}

// callerOf identifies a request's caller. It asks the route's own authenticator first, if there is one.
func (s *Server) callerOf(r *http.Request, route access.Route, web bool) (access.Caller, error) {
	if own, ok := route.Handler.(access.Authenticator); ok {
		if caller, presented, err := own.Authenticate(r); presented {
			return caller, err
		}
	}
	if !web {
		return access.NewCaller(access.BySocket, "", "", s.permissions()...), nil // Anyone who can open the socket is an administrator.
	}
	c, err := s.cfg.Access.identify(r, s.cfg.Now())
	if err == nil && (c.Means == access.ByLoopback || c.Means == access.ByCertificate) {
		c = access.NewCaller(c.Means, c.Name, c.ID, s.permissions()...)
	}
	return c, err
}

// permissions returns all permissions of an administrator, including those that modules define.
func (s *Server) permissions() []access.Permission {
	return append(access.Permissions(), s.cfg.Custom...)
}

// deny responds with a rejection. The log line has the reason, never a credential.
func (s *Server) deny(w http.ResponseWriter, r *http.Request, route access.Route, err error) {
	if status, _ := access.Explain(err); status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", `Bearer realm="forgeyard"`)
	}
	s.cfg.Logger.Debug("request refused", "request", w.Header().Get(access.RequestIDHeader), "method",
		r.Method, "path", r.URL.Path, "from", r.RemoteAddr, "reason", err)
	if page, ok := route.Handler.(refuser); ok {
		page.Refuse(w, r, err)
		return
	}
	access.WriteError(w, err)
}

// wrongMethod responds to a request for a known path with an unsupported HTTP method.
func wrongMethod(allowed []string) http.Handler {
	slices.Sort(allowed)
	list := strings.Join(slices.Compact(allowed), ", ")
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Allow", list)
		access.WriteError(w, errMethod.Because("%s allows %s, not %s", r.URL.Path, list, r.Method))
	})
}
