// Package source implements the SourceCoordinator role, which turns each Git push into a build, commit statuses and a
// release, exactly once. Package model defines its API types and the rules for build files. DESIGN.md describes the flow.
package source

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/module"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/source/internal/api"
	"github.com/forgeyard/forgeyard/roles/source/internal/coordinator"
	"github.com/forgeyard/forgeyard/roles/source/internal/forge"
	"github.com/forgeyard/forgeyard/roles/source/internal/git"
	"github.com/forgeyard/forgeyard/roles/source/internal/guarded"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/roles/source/runfile"
)

type (
	// Step names a point in the processing of a build at which tests can intervene.
	Step = coordinator.Step
)

// Steps lists the points at which the test hook Options.At is called, in the order in which they occur.
func Steps() []Step { return coordinator.Steps() }

// Options are for tests; the zero value is for production.
type Options struct {
	Transport http.RoundTripper // the HTTP transport for requests to the forges' APIs
	At        func(Step)        // called at each step; it may block to simulate a paused process
	Limits    artifact.Limits   // the limits of a commit's tree
}

// Config holds the module's settings, and the dependencies that module.Host does not provide.
type Config struct {
	Options
	Forges    []config.Forge
	PublicURL string
	Retention time.Duration // how long finished builds are kept
	Runnable  bool          // whether this daemon is configured to run the role
	PollOnly  bool          // disables the watching of local folders, which would stop a test's virtual time
	Runs      *runner.API
	Releases  guarded.ReleaseAPI
	Previews  guarded.PreviewAPI // may be nil
	// ReadFile parses a build file. It defaults to runfile.ReadBuild.
	ReadFile func(name string, r io.Reader) (model.File, error)
	// WhyWaiting returns why a run's jobs wait, or "" if none does. The result noAgent is true if no agent can take one of them
	// now.
	WhyWaiting func(ctx context.Context, run string) (reason string, noAgent bool, err error)
}

// Module returns this package's daemon module, with its role, API routes and health checks. It starts nothing.
func Module(host module.Host, cfg Config) (module.Module, error) {
	own := &http.Transport{Proxy: http.ProxyFromEnvironment, ForceAttemptHTTP2: true, MaxIdleConnsPerHost: 8, IdleConnTimeout: 90 * time.Second}
	// All requests to a forge share one connection. Without pings, they would hang for minutes after a firewall drops
	// it.
	own.HTTP2 = &http.HTTP2Config{SendPingTimeout: 15 * time.Second, PingTimeout: 10 * time.Second}
	if cfg.Transport == nil {
		cfg.Transport = own
	}
	if cfg.ReadFile == nil {
		cfg.ReadFile = runfile.ReadBuild
	}
	if cfg.At == nil {
		cfg.At = func(Step) {}
	}
	forges := map[string]*forge.Forge{}
	for _, f := range cfg.Forges {
		var err error
		if forges[f.Name], err = forge.New(f, cfg.Transport, host.Now); err != nil {
			return module.Module{}, &config.Error{
				Code: config.CodeInvalid, Path: "source.forges", Err: fmt.Errorf("source.forges: %s: %w", f.Name, err),
				Hint: "correct that forge, or provide its secret",
			}
		}
	}
	dir, err := filepath.Abs(filepath.Join(host.DataDir, "mirrors"))
	if err != nil {
		return module.Module{}, err
	}
	mirrors, public := git.New(dir, cfg.Transport), strings.TrimSuffix(cfg.PublicURL, "/")
	c := coordinator.New(coordinator.Config{
		Store: host.Store, View: host.Coordination.View, Bus: host.Bus, Forges: forges, Git: mirrors,
		Sources: artifact.Sources{Store: host.Blobs, Limits: cfg.Limits},
		Others:  guarded.New(cfg.Runs, cfg.Releases, cfg.Previews), ReadFile: cfg.ReadFile, PublicURL: public,
		Retention: cfg.Retention,
		At:        cfg.At, Logger: host.Logger, Now: host.Now,
	})
	routes := api.API{Config: api.Config{
		Store: host.Store, View: host.Coordination.View, Bus: host.Bus, Forges: forges, Git: mirrors, PublicURL: public, HasBlobs: host.Blobs != nil,
		Runnable: cfg.Runnable, EnsureChannel: cfg.Releases.EnsureChannel, WhyWaiting: cfg.WhyWaiting, Logger: host.Logger,
	}}
	services := []actors.Service{{Name: "git-mirrors", Run: c.TidyMirrors}}
	isFolder := func(f config.Forge) bool { _, ok := git.Folder(f.URL); return ok }
	if !cfg.PollOnly && slices.ContainsFunc(cfg.Forges, isFolder) {
		services = append(services, actors.Service{Name: "git-folders", Run: c.WatchFolders})
	}
	return module.Module{
		Name: "source-coordinator", Role: new(c.Spec()), Routes: routes.Routes(), Findings: routes.Findings,
		Services:   services,
		Collectors: append(c.Collectors(), api.Gauges{API: routes, Self: host.Self.Node}),
		Close:      func(context.Context) error { own.CloseIdleConnections(); return nil },
	}, nil
}
