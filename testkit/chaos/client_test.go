//go:build chaos

// This file implements the clients of a chaos run. They submit with idempotency keys, retry on other daemons, cancel
// runs, and record the outcomes.

package chaos

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"
	"uuid"

	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/history"
)

// These are the limits and timeouts of a client.
const (
	clientCall  = 5 * time.Second // the timeout of one request
	clientPause = 200 * time.Millisecond
	fullQueue   = 400 // submissions pause while this many jobs are queued
	cancelEvery = 25  // every n-th run is cancelled
	sourceEvery = 4   // every n-th run uploads a source tree
)

// client submits the pipelines of one chaos run.
type client struct {
	t      *testing.T
	f      *fleet.Fleet
	source string
	rand   io.Reader // source of idempotency keys

	mu        sync.Mutex
	outcomes  map[uuid.UUID]history.Outcome // final outcome, by key
	runs      map[int]string                // maps a pipeline's number to its run id
	cancelled []string                      // the ids of the cancelled runs
	repeats   int                           // submissions that had to be sent again
}

func newClient(t *testing.T, f *fleet.Fleet, seed uint64, source string) *client {
	var key [32]byte
	for i := range 8 {
		key[i] = byte(seed >> (8 * i))
	}
	return &client{t: t, f: f, source: source, rand: rand.NewChaCha8(key), outcomes: map[uuid.UUID]history.Outcome{}, runs: map[int]string{}}
}

// submitAll submits the pipelines evenly over the given duration, and pauses while the queue is full. It returns how many
// it submitted, which is all of them unless ctx is done first.
func (c *client) submitAll(ctx context.Context, pipelines int, over time.Duration) int {
	start := time.Now()
	for i := range pipelines {
		due := start.Add(over * time.Duration(i) / time.Duration(pipelines))
		for ctx.Err() == nil && (time.Now().Before(due) || c.queueIsFull(ctx)) {
			wait(ctx, clientPause)
		}
		if ctx.Err() != nil || !c.submit(ctx, i) {
			return i
		}
	}
	return pipelines
}

// queueIsFull queries the database, and returns false if it is unavailable.
func (c *client) queueIsFull(ctx context.Context) bool {
	ctx, done := context.WithTimeout(ctx, clientCall)
	defer done()
	var waiting int
	err := c.f.Query(ctx, `SELECT count(*) FROM forge.jobs WHERE state = 'queued'`, nil, &waiting)
	return err == nil && waiting > fullQueue
}

// submit sends one pipeline until a daemon takes or refuses it.
func (c *client) submit(ctx context.Context, i int) bool {
	var key uuid.UUID
	if _, err := c.rand.Read(key[:]); err != nil {
		c.t.Errorf("draw a key: %v", err)
		return false
	}
	source := ""
	if i%sourceEvery == 0 {
		source = c.source
	}
	c.note(key, history.Unknown)
	for try := 0; ctx.Err() == nil; try++ {
		var run model.Run
		status, err := c.call(ctx, i+try, "/v1/runs", key.String(), Pipeline(i, source), &run)
		switch {
		case err == nil && history.Answered(status) == history.Acknowledged:
			c.note(key, history.Acknowledged)
			c.mu.Lock()
			c.runs[i] = run.ID
			c.repeats += try
			c.mu.Unlock()
			if i%cancelEvery == cancelEvery-1 {
				return c.cancel(ctx, run.ID)
			}
			return true
		case err == nil && history.Answered(status) == history.Rejected:
			c.note(key, history.Rejected)
			c.t.Errorf("pipeline %d was refused with status %d", i, status)
			return false
		}
		wait(ctx, clientPause)
	}
	return false
}

// cancel retries the cancellation of a run until a daemon accepts it.
func (c *client) cancel(ctx context.Context, run string) bool {
	c.mu.Lock()
	c.cancelled = append(c.cancelled, run)
	c.mu.Unlock()
	for try := 0; ctx.Err() == nil; try++ {
		status, err := c.call(ctx, try, "/v1/runs/"+run+"/cancel", "", map[string]string{"reason": "part of the test"}, nil)
		if err == nil && status < 300 {
			return true
		}
		wait(ctx, clientPause)
	}
	return false
}

func (c *client) note(key uuid.UUID, outcome history.Outcome) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.outcomes[key] = outcome
}

// call sends a POST request to the daemon with index i, modulo the number of daemons. It does not check whether that daemon is running.
func (c *client) call(ctx context.Context, i int, path, key string, body, answer any) (int, error) {
	ctx, done := context.WithTimeout(ctx, clientCall)
	defer done()
	text, err := json.Marshal(body)
	if err != nil {
		return 0, err
	}
	nodes := c.f.Nodes()
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, nodes[i%len(nodes)].Endpoint()+path, bytes.NewReader(text))
	if err != nil {
		return 0, err
	}
	r.Header.Set("Content-Type", "application/json")
	if key != "" {
		r.Header.Set(runner.IdempotencyHeader, key)
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	said, err := io.ReadAll(io.LimitReader(resp.Body, 16<<20))
	if err != nil {
		return 0, err
	}
	if resp.StatusCode >= 400 && resp.StatusCode < 500 {
		c.t.Logf("%s: %s: %s", path, resp.Status, strings.TrimSpace(string(said)))
	}
	if resp.StatusCode >= 300 || answer == nil {
		return resp.StatusCode, nil
	}
	if err := json.Unmarshal(said, answer); err != nil {
		return 0, fmt.Errorf("%s: %w", path, err)
	}
	return resp.StatusCode, nil
}

// wait returns after d or when ctx ends.
func wait(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}
