// This file opens a store by its URL.

package artifact

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/forgeyard/forgeyard/fsm"
)

// Options holds the settings of a store that its URL does not contain.
type Options struct {
	// Credentials reads the credentials of an s3 store when they are first needed. If it is nil, they come from the
	// environment (AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_SESSION_TOKEN), the shared AWS credentials file, or
	// the role of the pod or instance.
	Credentials func() (Credentials, error)

	Spool  string       // the directory in which an s3 store hashes large uploads before sending them; defaults to os.TempDir()
	TLS    *tls.Config  // the TLS settings of an s3 store; nil trusts the system's authorities
	Logger *slog.Logger // if nil, nothing is logged
	// Site decides whether this cluster may claim an unused artifact store, and whether it may delete blobs. If Site is nil, both are allowed.
	Site Site

	// Failed is called whenever a request to an s3 store fails. It may be nil, and must not block.
	Failed func()
}

func (o Options) withDefaults() Options {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Spool == "" {
		o.Spool = os.TempDir()
	}
	return o
}

// Credentials holds the keys for an s3 store.
type Credentials struct {
	AccessKey, SecretKey, SessionToken string
}

// String keeps the secrets out of logs.
func (Credentials) String() string { return "REDACTED" }

// GoString keeps the secrets out of %#v.
func (Credentials) GoString() string { return "REDACTED" }

// Open opens the store at a URL for one cluster:
//
//	file:///directory
//	s3://bucket/prefix?endpoint=host:port&region=name&insecure=true
//
// If no cluster has used the store, this cluster becomes its owner, provided that Options.Site allows that. A store of another cluster is
// refused with ErrOtherCluster. Open succeeds even if the store cannot be reached. Its methods then return ErrUnavailable, and its owner is
// checked as soon as it answers.
func Open(ctx context.Context, rawURL string, cluster fsm.ClusterID, opts Options) (Store, error) {
	if cluster.IsZero() {
		return nil, errors.New("artifact: a cluster id is required")
	}
	opts = opts.withDefaults()
	s, err := open(rawURL, cluster, opts)
	if err != nil {
		return nil, err
	}
	if err := s.Health(ctx); err != nil {
		if !Retryable(err) {
			return nil, errors.Join(err, s.Close())
		}
		opts.Logger.Warn("the artifact store does not answer yet", "error", err)
	}
	return s, nil
}

func open(rawURL string, cluster fsm.ClusterID, opts Options) (Store, error) {
	u, err := url.Parse(rawURL)
	if err != nil {
		return nil, ErrURL.Because("the artifact store's URL is malformed") // Do not include the parser's error, because it may quote a secret.
	}
	if u.User != nil {
		return nil, ErrURL.Because("the artifact store's URL must not hold credentials")
	}
	switch u.Scheme {
	case "file":
		if u.Host != "" || !filepath.IsAbs(u.Path) || u.RawQuery != "" {
			return nil, ErrURL.Because("a file store's URL must be file:// followed by an absolute directory, without a host or parameters")
		}
		s := openFile(filepath.Clean(u.Path), cluster)
		s.site = opts.Site
		return s, nil
	case "s3":
		return openS3(u, cluster, opts)
	}
	return nil, ErrURL.Because("the artifact store's URL must be file:///directory or s3://bucket")
}

// admission verifies that the artifact store belongs to this cluster. It repeats the check before each call until the check has succeeded once.
type admission struct {
	check func(context.Context) error
	mu    sync.Mutex
	seen  atomic.Bool
}

func (a *admission) passed() bool { return a.seen.Load() }

func (a *admission) pass(ctx context.Context) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.passed() {
		return nil
	}
	err := a.check(ctx)
	a.seen.Store(err == nil)
	return err
}
