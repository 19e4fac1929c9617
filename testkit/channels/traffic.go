// This file generates release traffic for a fleet in a bubble. One client per channel promotes successive versions.

package channels

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/roles/release"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// These delays set the pace of the generated promotions, in virtual time.
const (
	callTime = 150 * time.Millisecond // delay before and after a publisher call takes effect, so that faults hit promotions in progress
	retry    = 500 * time.Millisecond
)

const publisherName = "downloads"

// Ask sends one request to the nth daemon, as bubble.Node.Ask does. n is taken modulo the number of daemons.
type Ask func(ctx context.Context, n int, method, path string, header http.Header, req, resp any) (status int, err error)

// Traffic generates test load by promoting releases to two channels. One of them is global, so its promotions take a cluster-wide lock.
type Traffic struct {
	dir     string
	stop    context.CancelFunc
	clients sync.WaitGroup

	mu       sync.Mutex
	running  int
	finished []string // promotions that a client saw Published
	problems error
}

// NewTraffic returns traffic that keeps the artifact store and the published files under dir.
func NewTraffic(dir string) *Traffic { return &Traffic{dir: dir, stop: func() {}} }

func (t *Traffic) downloads() string { return filepath.Join(t.dir, publisherName) }

// Configure sets the artifact store in a daemon's configuration.
func (t *Traffic) Configure(cfg *config.Config) {
	cfg.CAS.URL = "file://" + filepath.Join(t.dir, "cas")
}

// Equip configures a daemon to publish releases to the test's download directory, through a deliberately slow publisher.
func (t *Traffic) Equip(out *daemon.Outside) {
	out.Release.Publishers = map[string]model.Publisher{publisherName: slow{release.Directory(t.downloads())}}
}

// slow is a publisher whose writes take time and, like a request that is already sent, ignore cancellation.
type slow struct{ model.Publisher }

func (s slow) SwapPointer(ctx context.Context, p model.Pointer, old model.Revision) error {
	<-time.After(callTime)
	defer func() { _ = backoff.Sleep(ctx, callTime) }()
	return s.Publisher.SwapPointer(ctx, p, old)
}

// Start runs the clients until Stop. every is the pause between two promotions. The clients give up when ctx is done.
func (t *Traffic) Start(ctx context.Context, ask Ask, every time.Duration) {
	until, stop := context.WithCancel(ctx)
	t.stop, t.running = stop, 2
	for i, channel := range []string{"stable", "global"} {
		t.clients.Go(func() {
			c := client{ctx: ctx, ask: ask, next: i, path: "/v1/channels/app/" + channel}
			global := i == 1
			err := c.call(http.MethodPost, c.path, "", model.ChannelRequest{Publishers: &[]string{publisherName}, Global: &global}, nil)
			var finished []string
			for n := 1; err == nil && until.Err() == nil; n++ {
				var id string
				if id, err = c.promote(strconv.Itoa(n), channel); err == nil {
					finished = append(finished, id)
				}
				_ = backoff.Sleep(until, every)
			}
			t.mu.Lock()
			defer t.mu.Unlock()
			t.running--
			t.finished, t.problems = append(t.finished, finished...), errors.Join(t.problems, err)
		})
	}
}

// Stop tells the clients to start no more promotions, without waiting for the current ones. It reports whether all clients have already finished.
func (t *Traffic) Stop() bool {
	t.stop()
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.running == 0
}

// Wait returns when the clients and their last publisher calls have ended.
func (t *Traffic) Wait() {
	t.clients.Wait()
	<-time.After(callTime)
}

// Verdict returns how many promotions were published. It returns an error unless the channels' invariants hold and each request created exactly one promotion.
func (t *Traffic) Verdict(ctx context.Context, c *pgx.Conn) (int, error) {
	t.Wait()
	published, err := Check(ctx, c, publisherName, t.downloads())
	if published != len(t.finished) {
		err = errors.Join(err, fmt.Errorf("clients saw %d promotions published, the database has %d", len(t.finished), published))
	}
	return published, errors.Join(err, t.problems)
}

type client struct {
	ctx  context.Context
	ask  Ask
	next int
	path string
}

// call asks one daemon after the other until one gives a definite answer.
func (c *client) call(method, path, key string, req, resp any) error {
	for ; c.ctx.Err() == nil; _ = backoff.Sleep(c.ctx, retry) {
		c.next++
		status, err := c.ask(c.ctx, c.next, method, path, http.Header{"Idempotency-Key": {key}}, req, resp)
		if err == nil || status/100 == 4 && !strings.Contains(err.Error(), access.ErrMaintenance.Code) {
			return err
		}
	}
	return c.ctx.Err()
}

// promote creates a release, promotes it to the channel, and waits for the result. It is fine if a
// concurrent test client has already created the same release.
func (c *client) promote(version, channel string) (string, error) {
	var file model.Upload
	if err := c.call(http.MethodPost, "/v1/release-files", "", "content of "+version, &file); err != nil {
		return "", err
	}
	create := model.CreateRequest{Project: "app", Version: version, Files: []model.File{{Name: "app", Digest: file.Digest}}}
	if err := c.call(http.MethodPost, "/v1/releases", "", create, nil); err != nil {
		return "", err
	}
	var p model.Promotion
	err := c.call(http.MethodPost, c.path+"/promote", channel+version, model.PromoteRequest{Version: version}, &p)
	for err == nil && !p.State.Final() {
		_ = backoff.Sleep(c.ctx, retry)
		err = c.call(http.MethodGet, "/v1/promotions/"+p.ID, "", nil, &p)
	}
	if err == nil && p.State != model.Published {
		err = fmt.Errorf("promotion %s is %s: %s", p.ID, p.State, p.Reason)
	}
	return p.ID, err
}
