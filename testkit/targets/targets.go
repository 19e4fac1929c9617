// Package targets generates deployments of policy modules for a fleet in a synctest bubble, and checks their invariants afterwards.
package targets

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/roles/deploy/deploytest"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// These constants set the pace of the traffic, in virtual time.
const (
	poll           = 400 * time.Millisecond
	requestTimeout = 10 * time.Second
)

// Configure allows a daemon to load the policy modules that Traffic deploys. The daemon also needs an artifact store.
func Configure(cfg *config.Config) { cfg.Deploy.Allow = deploytest.Allow() }

// Traffic deploys versions 1, 2, 3 and so on, and meanwhile asks one daemon after the other which version it runs.
type Traffic struct {
	ctx     context.Context
	client  func(n int) *http.Client // returns a client of the nth daemon; numbers wrap around
	stop    context.CancelFunc
	clients sync.WaitGroup

	mu       sync.Mutex
	finished bool
	live     int          // the last version that went live
	answered map[int]bool // the versions that some daemon has reported running
	problems error
}

// Start runs the clients until Stop, or until ctx ends. every is the pause between two deployments.
func Start(ctx context.Context, client func(n int) *http.Client, every time.Duration) *Traffic {
	until, stop := context.WithCancel(ctx)
	t := &Traffic{ctx: ctx, client: client, stop: stop, answered: map[int]bool{}}
	t.clients.Go(func() {
		// Keep deploying new versions. After Stop, when no more faults are injected, continue until one more deployment has gone live.
		for version, done := 1, false; !done && ctx.Err() == nil; version++ {
			last := until.Err() != nil
			done = t.deploy(version) && last
			_ = backoff.Sleep(until, every)
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		t.finished = true
	})
	t.clients.Go(func() { t.watch(until) })
	return t
}

// call reports whether the nth daemon answered with success.
func (t *Traffic) call(n int, method, path, key string, body []byte, answer any) bool {
	ctx, cancel := context.WithTimeout(t.ctx, requestTimeout)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, method, "http://localhost"+path, bytes.NewReader(body))
	if err != nil {
		return false
	}
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("Idempotency-Key", key)
	resp, err := t.client(n).Do(r)
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	return resp.StatusCode/100 == 2 && json.NewDecoder(resp.Body).Decode(answer) == nil
}

func artifactOf(version int) []byte { return deploytest.Artifact(strconv.Itoa(version)) }

// deploy deploys the given version of the test policy module, waits for the result, and reports whether it went live.
func (t *Traffic) deploy(version int) bool {
	var target model.Target
	for n := version; target.ID == "" || !target.State.Final(); n++ {
		switch {
		case t.ctx.Err() != nil:
			return false
		case target.ID == "":
			t.call(n, http.MethodPost, "/v1/deployments", strconv.Itoa(version), artifactOf(version), &target)
		default:
			t.call(n, http.MethodGet, "/v1/deployments/"+target.ID, "", nil, &target)
		}
		_ = backoff.Sleep(t.ctx, poll)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if target.State == model.Live {
		t.live = version
	}
	return target.State == model.Live
}

// version returns the version that the nth daemon's deployed module reports, or 0 if it does not answer.
func (t *Traffic) version(n int) int {
	var r model.HookResult
	t.call(n, http.MethodPost, deploytest.VersionHook, "", nil, &r)
	version, _ := strconv.Atoi(r.Message)
	return version
}

// watch records a violation if a daemon still runs old code after another daemon has answered with newer code.
func (t *Traffic) watch(until context.Context) {
	for n, newest := 0, 0; until.Err() == nil; n++ {
		if version := t.version(n); version > 0 {
			t.mu.Lock()
			t.answered[version] = true
			if version < newest {
				t.problems = errors.Join(t.problems, fmt.Errorf("version %d answered after version %d", version, newest))
			}
			t.mu.Unlock()
			newest = max(newest, version)
		}
		_ = backoff.Sleep(until, poll/2)
	}
}

// Stop tells the load generator to make one last deployment and then stop. It does not wait, and
// reports whether that deployment is already live on all daemons.
func (t *Traffic) Stop(daemons int) bool {
	t.stop()
	t.mu.Lock()
	finished, live := t.finished, t.live
	t.mu.Unlock()
	for n := 0; finished && n < daemons; n++ {
		finished = t.version(n) == live
	}
	return finished
}

// Wait returns when the clients have ended.
func (t *Traffic) Wait() { t.clients.Wait() }

const violationsSQL = `
SELECT format('target %s is still %s', id, state) FROM forge.deploy_targets WHERE state IN ('built', 'deploying', 'rolling')
UNION ALL
SELECT format('deployment %s has no receipt', d.id) FROM forge.deployments d WHERE NOT EXISTS (SELECT FROM forge.deploy_receipts r WHERE r.deployment_id = d.id)
UNION ALL
SELECT format('live target %s did not replace the live one before it', id) FROM (
  SELECT t.id, d.prior_revision, lag(t.revision, 1, '') OVER (ORDER BY t.seq) AS before
    FROM forge.deploy_targets t LEFT JOIN forge.deployments d ON d.target_id = t.id WHERE t.state = 'live') chain
 WHERE prior_revision IS DISTINCT FROM before`

// Verdict returns the number of deployment requests in each state, and an error that lists every
// violated invariant. Call it after Stop has returned true.
func (t *Traffic) Verdict(ctx context.Context, c *pgx.Conn) (map[model.State]int, error) {
	t.Wait()
	rows, _ := c.Query(ctx, violationsSQL)
	violations, err := pgx.CollectRows(rows, pgx.RowTo[string])
	for _, v := range violations {
		err = errors.Join(err, errors.New(v))
	}
	counts, states := map[model.State]int{}, map[string]model.State{}
	var revision string
	var state model.State
	rows, _ = c.Query(ctx, `SELECT revision, state FROM forge.deploy_targets`)
	_, failed := pgx.ForEachRow(rows, []any{&revision, &state}, func() error {
		if states[revision] != "" {
			return fmt.Errorf("one request made two targets of %s", revision)
		}
		counts[state]++
		states[revision] = state
		return nil
	})
	for version := range t.answered {
		if state := states[deploytest.Revision(artifactOf(version))]; state != model.Live {
			err = errors.Join(err, fmt.Errorf("the code of version %d answered, but its target is %s", version, state))
		}
	}
	return counts, errors.Join(err, failed, t.problems)
}
