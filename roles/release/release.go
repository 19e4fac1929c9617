// Package release is the ReleaseCoordinator: immutable releases, channels that point to them, and promotions
// that publish to directories, buckets and webhooks. Package model has its documents and the Publisher interface.
package release

import (
	"context"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/release/internal/api"
	"github.com/forgeyard/forgeyard/roles/release/internal/coordinator"
	"github.com/forgeyard/forgeyard/roles/release/internal/publish"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// Destinations are the publishers and webhooks that channels may name. No name may be in both maps.
type Destinations struct {
	Publishers map[string]model.Publisher
	Notifiers  map[string]model.Notifier
}

// Config holds the dependencies and settings of one daemon's release subsystem.
type Config struct {
	Destinations
	Store    *store.Store
	Cluster  cluster.Backend
	Blobs    artifact.Store // if nil, releases cannot be created
	Bus      *events.Bus
	Runnable bool // whether this daemon is configured to run the role
	// Admit is the admission check, which runs before a promotion is stored. It is skipped for a repeated request, and its error goes to the API
	// caller. The revision of the policy modules that it returns is stored in promotions.admitted_by, with "" as NULL. A nil Admit admits everything.
	Admit  func(context.Context, model.Intent) (revision string, err error)
	Logger *slog.Logger
	Now    func() time.Time
	// Retention is the age at which releases that nothing needs are deleted; 0 keeps all.
	Retention time.Duration
}

// Parts are the components of the subsystem that a daemon registers.
type Parts struct {
	Role       actors.RoleSpec
	Routes     []access.Route
	Collectors []prometheus.Collector
	Automation Automation
}

// Automation creates releases and promotions for another subsystem of the daemon.
type Automation = api.Automation

// New creates the role and its routes. It starts nothing.
func New(cfg Config) (Parts, error) {
	var files artifact.Kept
	if cfg.Blobs != nil {
		var err error
		if files, err = artifact.KeptIn(cfg.Blobs); err != nil {
			return Parts{}, err
		}
	}
	names := slices.AppendSeq(slices.AppendSeq([]string{}, maps.Keys(cfg.Publishers)), maps.Keys(cfg.Notifiers))
	slices.Sort(names)
	for _, name := range names {
		if err := model.CheckName("publisher", name); err != nil {
			return Parts{}, err
		}
	}
	c := coordinator.New(coordinator.Config{
		Store: cfg.Store, Cluster: cfg.Cluster, Files: files, Publishers: cfg.Publishers, Notifiers: cfg.Notifiers,
		Changed: func() { cfg.Bus.Notify(events.Happens) }, Logger: cfg.Logger, Now: cfg.Now,
		Published: func() { cfg.Bus.Notify(events.Rollouts) }, // Wake the environments that follow the channel.
	})
	cfg.Bus.Subscribe(events.Promotions, c.Wake)
	served := api.Config{
		DB: cfg.Store, Blobs: cfg.Blobs, Files: files, Publishers: names, View: cfg.Cluster.View, Runnable: cfg.Runnable,
		Admit: cfg.Admit, Changed: func() { cfg.Bus.Notify(events.Promotions) }, Logger: cfg.Logger,
		CheckPublisher: func(ctx context.Context, name string) error {
			if bucket, ok := cfg.Publishers[name].(*publish.S3); ok {
				return bucket.CheckConditions(ctx)
			}
			return nil
		},
	}
	role := c.Spec()
	if cfg.Retention > 0 {
		role.Loops = append(role.Loops, c.RetentionLoop(cfg.Retention))
	}
	return Parts{Role: role, Collectors: c.Collectors(), Routes: api.Routes(served), Automation: api.NewAutomation(served)}, nil
}

// Directory returns a publisher that writes to a directory. Every daemon must be able to reach the directory at this absolute path.
func Directory(path string) model.Publisher { return publish.NewDirectory(path) }

// S3 returns the publisher of s3://bucket/prefix?endpoint=host:port&region=name&insecure=true. Without an access
// key the credentials come from the environment, the shared AWS credentials file or a role.
func S3(url string, keys artifact.Credentials, transport http.RoundTripper) (model.Publisher, error) {
	p, err := publish.NewS3(url, keys, transport)
	if err != nil {
		return nil, err
	}
	return p, nil
}
