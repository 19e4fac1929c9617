// Package application keeps a whole application changing on a fleet in virtual time, and checks its invariants
// afterwards.
//
// Each round stores a secret, adds a domain, deploys a release to staging, runs its task, and promotes the release
// through the staging gate. The task fails in every other round, so the fleet has notifications to send.
package application

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/letsencrypt/pebble/v2/wfe"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/secret"
	stored "github.com/forgeyard/forgeyard/roles/secret/model"
	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	project     = "blog"
	environment = project + "/staging"
	channel     = project + "/production"
	retry       = 500 * time.Millisecond
)

// Traffic generates test activity for a fleet. It acts as an API client, and also as the fleet's
// external certificate authority and notification receiver.
type Traffic struct {
	keyFile, hookFile config.SecretRef
	authority         *authority

	daemon   func(n int) *http.Client
	hosts    []*hosttest.Host
	asked    int // requests so far; each goes to the next daemon
	rounds   int // the number of finished rounds; valid only after the done flag is set
	stopping atomic.Bool
	done     atomic.Bool
	work     sync.WaitGroup

	mu       sync.Mutex
	received map[string]bool // ids of notifications
}

// New returns a Traffic that keeps its keys in dir. Call it outside the synctest bubble.
func New(t testing.TB, dir string) *Traffic {
	file := func(name, text string) config.SecretRef {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		return config.SecretRef{Source: config.FromFile, Name: filepath.Join(dir, name)}
	}
	return &Traffic{
		keyFile: file("secret.keys", secret.NewKey()), hookFile: file("hook.secret", "a-secret-of-thirty-two-characters"),
		authority: newAuthority(), received: map[string]bool{},
	}
}

// Configure sets the key for secrets, the ACME certificate authority and the notification receiver in a daemon's configuration.
func (t *Traffic) Configure(cfg *config.Config) {
	cfg.Secrets.Keys = []config.SecretRef{t.keyFile}
	cfg.ACME = config.ACME{Email: "ops@blog.test", Directory: "https://authority.test" + wfe.DirectoryPath}
	cfg.Notify.Receivers = []config.Receiver{{Kind: config.WebhookReceiver, Name: "hook", URL: "http://hook.test/", Secret: t.hookFile}}
}

// Equip configures a daemon to use the test's fake ACME certificate authority, and its fake notification receiver.
func (t *Traffic) Equip(out *daemon.Outside) { out.Service.Authority, out.Receivers = t.authority, t }

// RoundTrip acts as a fake webhook receiver, and records the notification in req.
func (t *Traffic) RoundTrip(req *http.Request) (*http.Response, error) {
	var n struct{ Data release.Notification }
	if err := errors.Join(json.NewDecoder(req.Body).Decode(&n), req.Body.Close()); err != nil {
		return nil, err
	}
	t.mu.Lock()
	t.received[n.Data.ID] = true
	t.mu.Unlock()
	if err := backoff.Sleep(req.Context(), callTime); err != nil {
		return nil, err
	}
	return httptest.NewRecorder().Result(), nil
}

// Start generates test traffic in the background until Stop is called. It gives the hosts the label that package rollouts
// uses. The function daemon must return an HTTP client for the daemon with index n, modulo the number of daemons.
func (t *Traffic) Start(ctx context.Context, daemon func(n int) *http.Client, hosts []*hosttest.Host, every time.Duration) {
	t.daemon, t.hosts = daemon, hosts
	t.work.Go(func() {
		defer t.done.Store(true)
		for ctx.Err() == nil && (t.rounds == 0 || !t.stopping.Load()) {
			t.round(ctx, t.rounds+1)
			t.rounds++
			_ = backoff.Sleep(ctx, every) // The error is ignored, because the loop checks ctx.
		}
	})
}

// persist retries a request on one daemon after another, until it succeeds or ctx is done.
func (t *Traffic) persist(ctx context.Context, ask func(rollouts.Daemon) error) {
	for ctx.Err() == nil {
		if t.asked++; ask(rollouts.Daemon{Client: t.daemon(t.asked), URL: "http://localhost"}) == nil {
			return
		}
		_ = backoff.Sleep(ctx, retry) // The error is ignored, because the loop checks ctx.
	}
}

var errNotYet = errors.New("not yet")

func password(round int) string { return fmt.Sprint("password-", round) }

func (t *Traffic) round(ctx context.Context, n int) {
	post := func(path string, in any) {
		t.persist(ctx, func(d rollouts.Daemon) error { return d.Post(ctx, path, in, nil) })
	}
	settings := model.Settings{Name: environment, Hosts: []string{rollouts.Label}, Rollout: model.Policy{Watch: new(model.Duration(time.Second))}}
	for i := range n {
		settings.Domains = append(settings.Domains, fmt.Sprintf("name-%d.blog.test", i))
	}
	post("/v1/environments", settings)
	post("/v1/secrets", stored.SetRequest{Scope: stored.Scope{Environment: environment}, Values: map[string]string{"PASSWORD": password(n)}})
	post("/v1/channels/"+channel, release.ChannelRequest{After: new(environment)})

	version := fmt.Sprint("1.0.", n)
	service := fmt.Sprintf("run: [serve]\nsecrets: [PASSWORD]\nhealth: {http: /up, steady: 500ms}\n"+
		"tasks: {report: {run: [%t, take=1s], cron: '* * * * *'}}", n%2 == 0)
	t.persist(ctx, func(d rollouts.Daemon) error { _, err := d.Release(ctx, project, version, service); return err })

	// Request the promotion before the rollout, so that the channel's gate makes the promotion wait. If
	// injected faults revert the rollout, the promotion fails.
	t.persist(ctx, func(d rollouts.Daemon) error {
		var list release.History
		if err := d.Get(ctx, "/v1/channels/"+channel, &list); err != nil || list.Channel.Version == version {
			return err
		}
		// The error is ignored, because the request is refused while an earlier promotion is in progress.
		_ = d.Post(ctx, "/v1/channels/"+channel+"/promote", release.PromoteRequest{Version: version}, nil)
		var env model.Environment
		if err := d.Get(ctx, "/v1/environments/"+environment, &env); err != nil {
			return err
		}
		if (env.Live == nil || env.Live.Version != version) && (env.Latest == nil || env.Latest.State.Final()) {
			return errors.Join(errNotYet, d.Post(ctx, "/v1/environments/"+environment+"/deploy", model.RolloutRequest{Version: version}, nil))
		}
		return errNotYet
	})
	post("/v1/environments/"+environment+"/tasks/report/run", struct{}{})
}

const settledSQL = `
SELECT NOT EXISTS (SELECT FROM forge.domains d WHERE NOT EXISTS (SELECT FROM forge.issuances i WHERE i.name = d.name AND i.state ? 'certificate'))
   AND NOT EXISTS (SELECT FROM forge.commands WHERE finished_at IS NULL)
   AND NOT EXISTS (SELECT FROM forge.promotions WHERE project = $1 AND state IN ('Pending', 'Approved', 'Promoting'))
   AND NOT EXISTS (SELECT FROM forge.notifications WHERE NOT dispatched)
   AND NOT EXISTS (SELECT FROM forge.notification_deliveries WHERE state = 'Pending')`

// Stop stops the workload after its current round of changes. It reports whether the fleet has settled: every
// domain has a certificate, every host has the latest secret, and no task, promotion or notification is pending.
func (t *Traffic) Stop(ctx context.Context, c *pgx.Conn) (settled bool) {
	if t.stopping.Store(true); !t.done.Load() {
		return false
	}
	stale := func(h *hosttest.Host) bool {
		return !slices.Equal(h.Variables(environment, "PASSWORD"), []string{password(t.rounds)})
	}
	return c.QueryRow(ctx, settledSQL, project).Scan(&settled) == nil && settled && !slices.ContainsFunc(t.hosts, stale)
}

// Wait returns when the client has ended.
func (t *Traffic) Wait() { t.work.Wait() }

// Counts holds the amounts of work that the traffic has completed.
type Counts struct{ Certificates, Tasks, Gates, Notifications int }

const verdictSQL = `
SELECT (SELECT count(*) FROM forge.domains), (SELECT count(started_at) FROM forge.commands), count(DISTINCT p.version),
       count(*) FILTER (WHERE NOT EXISTS (SELECT FROM forge.rollouts r
         WHERE (r.environment, r.version, r.state) = ($2, p.version, 'live') AND r.finished_at <= p.finished_at)),
       ARRAY(SELECT n.id FROM forge.notifications n JOIN forge.notification_deliveries d ON d.notification = n.ordinal WHERE d.state = 'Published')
  FROM forge.promotions p WHERE p.project = $1 AND p.state = 'Published'`

// Verdict checks four properties. Each domain got one certificate. No task execution was duplicated. Each round's version
// passed the gate only after it was live on staging. Every notification that is recorded as delivered reached the receiver.
func (t *Traffic) Verdict(ctx context.Context, c *pgx.Conn) (n Counts, err error) {
	var early int
	var delivered []string
	if err := c.QueryRow(ctx, verdictSQL, project, environment).Scan(&n.Certificates, &n.Tasks, &n.Gates, &early, &delivered); err != nil {
		return n, err
	}
	n.Notifications = len(delivered)
	ran := 0
	for _, h := range t.hosts {
		ran += len(slices.DeleteFunc(h.Ran(), func(command string) bool { return !strings.HasPrefix(command, "task "+environment) }))
	}
	check := func(holds bool, format string, args ...any) {
		if !holds {
			err = errors.Join(err, fmt.Errorf(format, args...))
		}
	}
	issued := int(t.authority.issued.Load())
	check(issued == t.rounds && n.Certificates == t.rounds, "%d rounds have %d domains, for which %d certificates were issued", t.rounds, n.Certificates, issued)
	check(ran <= n.Tasks, "the hosts have started %d tasks, and the database has granted %d", ran, n.Tasks)
	check(n.Gates == t.rounds && early == 0, "%d of %d versions were published, %d of them before they were live on staging", n.Gates, t.rounds, early)
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, id := range delivered {
		check(t.received[id], "the notification %s counts as delivered, and the receiver has not got it", id)
	}
	return n, err
}
