// Package rollouts deploys one service to simulated hosts over and over, and checks the results afterwards.
package rollouts

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// These are the name of the test environment, and the label of its hosts.
const (
	Environment = "shop/production"
	Label       = "env=production"
)

// Daemon is the API of one daemon.
type Daemon struct {
	Client *http.Client
	URL    string
}

// Post sends a body, or a document as JSON. out may be nil.
func (d Daemon) Post(ctx context.Context, path string, in, out any) error {
	return d.ask(ctx, http.MethodPost, path, in, out)
}

// Get sends a GET request to the daemon's API, and decodes the response into out.
func (d Daemon) Get(ctx context.Context, path string, out any) error {
	return d.ask(ctx, http.MethodGet, path, []byte(nil), out)
}

func (d Daemon) ask(ctx context.Context, method, path string, in, out any) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	media := "application/octet-stream"
	body, raw := in.([]byte)
	if !raw {
		media = "application/json"
		body, _ = json.Marshal(in) // The error is ignored, because API requests can always be encoded.
	}
	r, err := http.NewRequestWithContext(ctx, method, d.URL+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	r.Header.Set("Content-Type", media)
	answer, err := d.Client.Do(r)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	switch text, err := io.ReadAll(answer.Body); {
	case err != nil || answer.StatusCode >= 300:
		return errors.Join(err, fmt.Errorf("%s %s: %s: %s", method, path, answer.Status, text))
	case out != nil:
		return json.Unmarshal(text, out)
	}
	return nil
}

// Release creates a release whose only file is service.yaml.
func (d Daemon) Release(ctx context.Context, project, version, service string) (file release.Upload, err error) {
	if err := d.Post(ctx, "/v1/release-files", []byte("# "+version+"\n"+service), &file); err != nil {
		return file, err
	}
	request := release.CreateRequest{Project: project, Version: version, Files: []release.File{{Name: model.DefaultServiceFile, Digest: file.Digest}}}
	return file, d.Post(ctx, "/v1/releases", request, nil)
}

// Traffic deploys a new version at a fixed pace. Every third version fails to start.
type Traffic struct {
	hosts    []*hosttest.Host
	stopping atomic.Bool
	done     atomic.Bool
	work     sync.WaitGroup
}

// Start labels the hosts, configures the test environment, and keeps deploying new versions until Stop
// is called. daemon(n) must return a client for daemon n modulo the number of daemons.
func Start(ctx context.Context, daemon func(n int) *http.Client, hosts []*hosttest.Host, every time.Duration) *Traffic {
	t := &Traffic{hosts: hosts}
	t.work.Go(func() {
		defer t.done.Store(true)
		for n, set := 1, false; ctx.Err() == nil; n++ {
			d, last := Daemon{daemon(n), "http://localhost"}, t.stopping.Load()
			set = set || t.setUp(ctx, d) == nil
			version, service := fmt.Sprint("1.0.", n), "run: [serve]\nhealth: {http: /up, steady: 500ms}"
			if n%3 == 0 && !last {
				service = "run: [serve, exit-at-start]"
			}
			_, err := d.Release(ctx, "shop", version, service)
			if err == nil && d.Post(ctx, "/v1/environments/"+Environment+"/deploy", model.RolloutRequest{Version: version, Absent: new(len(hosts))}, nil) == nil && last {
				return
			}
			select {
			case <-ctx.Done():
			case <-time.After(every):
			}
		}
	})
	return t
}

func (t *Traffic) setUp(ctx context.Context, d Daemon) (err error) {
	for _, h := range t.hosts {
		err = errors.Join(err, d.Post(ctx, "/v1/hosts/"+h.Name+"/labels", model.LabelRequest{Add: []string{Label}}, nil))
	}
	if err != nil {
		return err
	}
	return d.Post(ctx, "/v1/environments", model.Settings{Name: Environment, Hosts: []string{Label}, Listen: ":8080"}, nil)
}

// Stop makes the traffic finish after one last rollout. It reports whether all rollouts have finished and every host serves the live version.
func (t *Traffic) Stop(ctx context.Context, c *pgx.Conn) (settled bool) {
	if t.stopping.Store(true); !t.done.Load() {
		return false
	}
	var live string
	err := c.QueryRow(ctx, `
		SELECT r.version FROM forge.environments e JOIN forge.rollouts r ON r.id = e.live
		 WHERE e.name = $1 AND NOT EXISTS (SELECT FROM forge.rollouts WHERE environment = $1 AND finished_at IS NULL)`, Environment).Scan(&live)
	return err == nil && !slices.ContainsFunc(t.hosts, func(h *hosttest.Host) bool {
		_, version := h.Request(Environment)
		return version != live
	})
}

// Wait returns when the deployments have ended.
func (t *Traffic) Wait() { t.work.Wait() }

// Verdict checks that every rollout that began has exactly one receipt. The receipt must state the rollout's
// final state and the previously live revision correctly. Verdict returns the number of rollouts that went live.
func Verdict(ctx context.Context, c *pgx.Conn) (live int, err error) {
	var wrong []string
	err = c.QueryRow(ctx, `
		SELECT count(*) FILTER (WHERE r.state = 'live'), array_agg(r.id) FILTER (WHERE
		         CASE WHEN r.state IN ('live', 'reverted', 'failed') THEN r.state END IS DISTINCT FROM x.receipt->>'outcome'
		      OR x.receipt IS NOT NULL AND x.receipt->>'prior_revision' IS DISTINCT FROM (
		           SELECT p.revision->>'id' FROM forge.rollouts p
		            WHERE p.environment = r.environment AND p.state = 'live' AND p.ordinal < r.ordinal ORDER BY p.number DESC LIMIT 1)
		      OR r.state = 'live' AND r.revision->'service'->'run' ? 'exit-at-start')
		  FROM forge.rollouts r LEFT JOIN forge.rollout_receipts x ON x.rollout_id = r.id`).Scan(&live, &wrong)
	if err == nil && wrong != nil {
		err = fmt.Errorf("the receipts of these rollouts are missing or untrue: %s", strings.Join(wrong, ", "))
	}
	return live, err
}
