// Package console implements the web console that every daemon serves. It renders pages on the server, and a small script refreshes them. It calls
// the daemon's API in process with the signed-in user's permissions, so it can show and do only what the API allows. The entry point is Routes.
package console

import (
	"bytes"
	"context"
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"errors"
	"fmt"
	"html/template"
	"io/fs"
	"log/slog"
	"net/http"
	"net/url"
	"path"
	"strings"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/console/localapi"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/credentials"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/signin"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/transport/pki"
)

//go:embed pages/*.html assets/*
var files embed.FS

// policy is the Content-Security-Policy. It allows the console's own script and style sheet, and nothing inline or
// foreign.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"form-action 'self'; base-uri 'none'; frame-ancestors 'none'"

// Config configures a Console.
type Config struct {
	// API is the handler of the daemon's HTTP API. It takes the caller's identity from the request's context.
	API      http.Handler
	Backend  cluster.Backend
	Identity *pki.Identity // Identity signs sessions. If it is nil, they are valid only in this process.
	Go       func(func())  // runs background work that the daemon waits for
	Now      func() time.Time

	OIDC      config.OIDC            // If OIDC is zero, users can sign in only with a token or by link.
	Committer *credentials.Committer // revokes sessions
	PublicURL string
	// TrustsKey reports whether a token-signing key, and thus its sessions, is still trusted. If it is nil, all keys
	// are.
	TrustsKey func(id string) bool
	Audit     cluster.Audit // nil keeps no record of sign-ins
	Logger    *slog.Logger
}

// Console serves the pages. It does nothing while no page is open.
type Console struct {
	api      *client.Client
	cfg      Config
	sessions *signin.Sessions
	report   reportCache
	lag      lagHistory
	logs     logIndexes
	acted    acted

	losses    lossCache
	protocols protocolCache
}

// New makes a console.
func New(cfg Config) *Console {
	c := &Console{api: localapi.NewClient(cfg.API), cfg: cfg}
	c.sessions = signin.New(signin.Config{
		Backend: cfg.Backend, Identity: cfg.Identity, Now: cfg.Now, OIDC: cfg.OIDC, Committer: cfg.Committer, PublicURL: cfg.PublicURL,
		TrustsKey: cfg.TrustsKey, Audit: cfg.Audit, Logger: cfg.Logger,
		Render: func(w http.ResponseWriter, status int, page signin.Page) {
			c.render(w, status, view{Section: section{Title: "Sign in", template: "signin"}, Data: page})
		},
	})
	return c
}

// VerifyLogin returns the caller that a token from forgeyard login authenticates. Its errors are *access.Fault.
func (c *Console) VerifyLogin(ctx context.Context, text string) (access.Caller, error) {
	return c.sessions.VerifyLogin(ctx, text)
}

// Routes returns the pages, their stream and assets, the actions, and the sign-in.
func (c *Console) Routes() []access.Route {
	get := func(pattern string, h http.HandlerFunc) access.Route {
		return access.Route{Method: http.MethodGet, Pattern: pattern, Permission: access.ClusterRead, Handler: c.sessions.Accept(h)}
	}
	public := func(pattern string, h http.Handler) access.Route {
		return access.Route{Method: http.MethodGet, Pattern: pattern, Permission: access.Public, Handler: h}
	}
	stream := func(pattern string, h http.HandlerFunc) access.Route {
		route := get(pattern, h)
		route.Stream = true
		return route
	}
	environment := section{Title: "Environment", Path: "/console/environments", template: "environment", load: (*visit).environment}
	routes := []access.Route{
		stream("/console/live", c.live), stream("/console/runs/{id}/log", c.rawLog), stream("/console/runs/{id}/download", c.download),
		get("/console/runs/{id}/output", c.page(section{Title: "Output", Path: "/console/runs", template: "output", load: (*visit).output})),
		get("/console/repositories/{name...}",
			c.page(section{Title: "Repository", Path: "/console/repositories", template: "repository", load: (*visit).repository})),
		get("/console/releases/{project}/{version}", c.page(section{Title: "Release", Path: "/console/releases", template: "release", load: (*visit).release})),
		get("/console/promotions/{id}", c.page(section{Title: "Promotion", Path: "/console/releases", template: "promotion", load: (*visit).promotion})),
		get("/console/environments/{project}/{name}", c.page(environment)),
		get("/console/environments/{project}/{name}/log",
			c.page(section{Title: "Log", Path: environment.Path, template: "servicelog", load: (*visit).serviceLog})),
		get("/console/agents/{id}", c.page(section{Title: "Agent", Path: "/console/agents", template: "agent", load: (*visit).agent})),
		get("/console/builds/{id}", c.page(section{Title: "Build", Path: "/console/builds", template: "build", load: (*visit).build})),
		get("/console/runs/{id}", c.page(section{Title: "Run", Path: "/console/runs", template: "run", load: (*visit).run})),
		get("/console/deployments/{id}", c.page(section{
			Title: "Deployment of policy modules", Path: "/console/deployments", template: "deployment", load: (*visit).deployment,
		})),
		get("/console/missing", c.missing), // The server shows it for any path that no route has.
		get("/console/act/{action}", c.confirm),
		// The API call behind each action checks that action's own permission.
		{Method: http.MethodPost, Pattern: "/console/act/{action}", Permission: access.ClusterRead, Form: true, Handler: c.sessions.Accept(c.act)},
		public("/console/assets/{file}", http.HandlerFunc(asset)),
		public("/{$}", http.RedirectHandler("/console/", http.StatusSeeOther)),
	}
	for _, s := range sections() {
		pattern := s.Path
		if strings.HasSuffix(pattern, "/") {
			pattern += "{$}"
		}
		routes = append(routes, get(pattern, c.page(s)))
	}
	return append(routes, c.sessions.Routes()...)
}

// assetVersion is a hash of all static assets. Pages put it into the assets' URLs, so that browsers can cache them.
var assetVersion = sync.OnceValue(func() string {
	sum := sha256.New()
	names, _ := fs.Glob(files, "assets/*")
	for _, name := range names {
		content, _ := files.ReadFile(name) // Reading an embedded file cannot fail.
		sum.Write(content)
	}
	return hex.EncodeToString(sum.Sum(nil)[:6])
})

func asset(w http.ResponseWriter, r *http.Request) {
	// Let the browser cache the asset only if this daemon has the version that the URL asks for. During an
	// upgrade, the page may have come from a daemon with different assets.
	w.Header().Set("Cache-Control", "no-cache")
	if r.URL.Query().Get("v") == assetVersion() {
		w.Header().Set("Cache-Control", "max-age=31536000, immutable")
	}
	http.ServeFileFS(w, r, files, path.Join("assets", path.Base(r.PathValue("file"))))
}

// view is the data that every page template receives.
type view struct {
	Section  section
	Nav      []navEntry
	Status   health.ClusterStatus
	Caller   access.Caller
	CSRF     string
	Live     bool // whether the page refreshes itself
	Problems []access.Problem
	Data     any
	Query    url.Values
	Now      time.Time

	visit *visit // reads the names of versions, and notes permissions; nil on the sign-in page
}

// SignedIn reports whether the visitor has a session that can be ended.
func (v view) SignedIn() bool { return v.Caller.Means == access.BySession }

func (c *Console) page(s section) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		v := c.visit(r)
		data := s.load(v)
		c.render(w, http.StatusOK, v.view(s, data, true))
	}
}

func (c *Console) render(w http.ResponseWriter, status int, v view) {
	var page bytes.Buffer
	noted := len(v.Lacks())
	err := templates()[v.Section.template].ExecuteTemplate(&page, "layout", v)
	if err == nil && len(v.Lacks()) > noted { // The top of the page names the permissions that its rest has missed.
		page.Reset()
		err = templates()[v.Section.template].ExecuteTemplate(&page, "layout", v)
	}
	if err != nil {
		access.WriteError(w, fmt.Errorf("render the page %s: %w", v.Section.template, err))
		return
	}
	h := w.Header()
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Content-Security-Policy", policy)
	h.Set("Referrer-Policy", "same-origin")
	h.Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	// Replace escape characters with a visible symbol, because a terminal would interpret them if the page is pasted or
	// fetched there.
	_, _ = w.Write(bytes.ReplaceAll(page.Bytes(), []byte("\x1b"), []byte("␛"))) // An error means that the visitor has left.
}

// parseTemplates joins each page with the layout and the shared parts. The files are embedded, so an error is a defect.
func parseTemplates() map[string]*template.Template {
	base := template.Must(template.New("").Funcs(functions()).ParseFS(files, "pages/_*.html"))
	names, _ := fs.Glob(files, "pages/[a-z]*.html")
	pages := map[string]*template.Template{}
	for _, name := range names {
		pages[strings.TrimSuffix(path.Base(name), ".html")] = template.Must(template.Must(base.Clone()).ParseFS(files, name))
	}
	return pages
}

// tickEvery is how often an open page is refreshed if the cluster's state does not change.
const tickEvery = time.Second

// live streams events that tell an open page to refresh itself. The periodic events also show the page that the stream is still alive.
func (c *Console) live(w http.ResponseWriter, r *http.Request) {
	changed, stop := c.cfg.Backend.Changes()
	defer stop()
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Accel-Buffering", "no")
	// End the stream periodically. The browser then reconnects, and its session is checked again.
	ctx, cancel := context.WithTimeout(r.Context(), 5*time.Minute)
	defer cancel()
	tick := time.NewTicker(tickEvery)
	defer tick.Stop()
	for open := true; open; {
		_, err := fmt.Fprint(w, "retry: 1000\ndata: tick\n\n")
		if errors.Join(err, http.NewResponseController(w).Flush()) != nil {
			return
		}
		select {
		case <-ctx.Done():
			return
		case _, open = <-changed:
		case <-tick.C:
		}
	}
}
