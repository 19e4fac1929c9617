// This file tests which waiting requests count as errors, in virtual time.

package upstream

import (
	"bufio"
	"cmp"
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/exchange"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/journal"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// delayed is a process that reads a request, and answers after the duration in the request's header "Takes".
type delayed struct{}

func (delayed) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.Body != nil {
		_, _ = io.Copy(io.Discard, req.Body)
	}
	takes, _ := time.ParseDuration(req.Header.Get("Takes"))
	if req.Header.Get("Upgrade") != "" { // A WebSocket stays silent for the duration in the Takes header, and then closes.
		return &http.Response{StatusCode: http.StatusSwitchingProtocols, Header: req.Header, Body: silentSocket(takes)}, nil
	}
	select {
	case <-time.After(takes):
		return httptest.NewRecorder().Result(), nil
	case <-req.Context().Done():
		return nil, req.Context().Err()
	}
}

func silentSocket(life time.Duration) net.Conn {
	near, far := net.Pipe()
	_ = far.SetDeadline(time.Now().Add(life))
	go func() {
		defer far.Close()
		_, _ = io.Copy(io.Discard, far)
	}()
	return near
}

// upgradable is a ResponseRecorder that can be hijacked. It simulates a client that keeps an idle WebSocket open.
type upgradable struct{ *httptest.ResponseRecorder }

func (upgradable) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn := silentSocket(time.Hour)
	return conn, bufio.NewReadWriter(bufio.NewReader(conn), bufio.NewWriter(conn)), nil
}

type slowBody time.Duration

func (b slowBody) Read([]byte) (int, error) {
	<-time.After(time.Duration(b))
	return 0, io.EOF
}

// visit is one simulated request. Its times are in seconds.
type visit struct {
	path, accept                  string
	after, uploads, takes, leaves time.Duration
	socket                        bool
}

func (v visit) send(u *Upstream) {
	<-time.After(v.after * time.Second)
	ctx, cancel := context.WithTimeout(context.Background(), cmp.Or(v.leaves, 300)*time.Second)
	defer cancel()
	req := httptest.NewRequestWithContext(ctx, http.MethodGet, v.path, nil)
	if v.uploads > 0 {
		req = httptest.NewRequestWithContext(ctx, http.MethodPost, v.path, slowBody(v.uploads*time.Second))
	}
	req.Header.Set("Accept", v.accept)
	req.Header.Set("Takes", (v.takes * time.Second).String())
	if v.socket {
		req.Header.Set("Connection", "Upgrade")
		req.Header.Set("Upgrade", "websocket")
	}
	u.Retrying(u).ServeHTTP(exchange.Begin(upgradable{httptest.NewRecorder()}, req, u.Route(), u.cfg.Journal))
}

func TestHungRequestsCountAsErrorsButLongPollsDoNot(t *testing.T) {
	const forever = 1000
	other := visit{path: "/other", after: 1}
	const html = "text/html,application/xhtml+xml,*/*"
	type visits = []visit
	onceLate := append(visits{{path: "/api", takes: 6}}, slices.Repeat(visits{{path: "/api", after: 7}}, outlierAfter)...)
	for name, c := range map[string]struct {
		oldVersion, newVersion visits
		failsAt                time.Duration // when the requests start to count as failed, in seconds; 0 means never
	}{
		"a visitor gives up":            {nil, visits{{path: "/", takes: forever, leaves: 15}}, 15},
		"a client never gives up":       {nil, visits{{path: "/", takes: forever}}, 90},
		"only the health check answers": {nil, visits{{path: "/", takes: forever, leaves: 6}, {path: "/up", after: 1}}, 6},
		"a browser opens a page":        {nil, visits{{path: "/", accept: html, takes: forever}, other}, 10},
		"one endpoint begins to hang":   {visits{{path: "/cart/1"}}, visits{{path: "/cart/2", takes: forever}, other}, 10},
		"a late answer is counted once": {visits{{path: "/"}}, visits{{path: "/", takes: 20}}, 10},
		"a hang long after the watch":   {nil, visits{{path: "/"}, {path: "/", after: 400, takes: forever}}, 410},
		"a hang after an upload":        {nil, visits{{path: "/", uploads: 30, takes: forever, leaves: 40}}, 40},
		"a second version that hangs":   {visits{{path: "/", takes: forever}}, visits{{path: "/", takes: forever, leaves: 15}}, 15},
		"a slow page begins to hang":    {visits{{path: "/", takes: 8}}, visits{{path: "/", accept: html, takes: forever}, other}, 30},
		"a busy API was late once":      {onceLate, visits{{path: "/api", takes: forever, leaves: 15}}, 15},
		"a busy poll becomes quiet":     {onceLate, visits{{path: "/api", takes: 60}}, 0},
		"a page stays slow":             {visits{{path: "/", takes: 20}}, visits{{path: "/", accept: html, takes: 20}}, 0},
		"a visitor leaves early":        {visits{{path: "/"}}, visits{{path: "/", takes: 4, leaves: 3}}, 0},
		"nothing but long polls":        {nil, visits{{path: "/poll", takes: 60}}, 0},
		"a poll that has news at first": {nil, visits{{path: "/poll"}, {path: "/poll", after: 1, takes: 25}}, 0},
		"a new poll is abandoned":       {nil, visits{{path: "/poll", takes: forever, leaves: 15}, other}, 0},
		"a known poll is abandoned":     {visits{{path: "/poll"}, {path: "/poll", takes: 25}}, visits{{path: "/poll", takes: 25, leaves: 15}}, 0},
		"a parameter makes a poll":      {visits{{path: "/jobs"}}, visits{{path: "/jobs?wait=30", takes: 30}}, 0},
		"events without a header":       {nil, visits{{path: "/", accept: "text/event-stream", takes: forever}}, 0},
		"a silent WebSocket":            {visits{{path: "/"}}, visits{{path: "/", socket: true, takes: 200}}, 0},
		"a slow upload":                 {visits{{path: "/", uploads: 1}}, visits{{path: "/", uploads: 200, takes: 2}}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				u := New(Config{Journal: new(journal.Journal), Transport: delayed{}})
				serve := func(all visits) (failedAt time.Duration, counted wire.Traffic) {
					<-time.After(time.Second)
					began := time.Now()
					u.Set(began.String(), routes.Route{HealthPath: "/up"})
					var finished atomic.Int64
					for _, v := range all {
						go func() { v.send(u); finished.Add(1) }()
					}
					var suspects int64
					for synctest.Wait(); finished.Load() < int64(len(all)); {
						<-time.After(time.Second)
						synctest.Wait()
						outcomes := u.TakeOutcomes()
						suspects += outcomes.Suspects
						if outcomes.Failed > 0 {
							failedAt = cmp.Or(failedAt, time.Since(began))
						}
					}
					require.Zero(t, suspects)
					return failedAt, u.cfg.Journal.TakeTraffic()
				}
				serve(c.oldVersion)
				failedAt, counted := serve(c.newVersion)
				require.Equal(t, c.failsAt*time.Second, failedAt)
				require.EqualValues(t, min(c.failsAt, 1), counted.Errors)
				require.LessOrEqual(t, int(counted.Requests), len(c.newVersion))
			})
		})
	}
}

func TestEndpointLatencyHistoryHasASizeLimit(t *testing.T) {
	var h endpoints
	now := time.Now()
	h.note(0, paceSlow, now)
	for e := range endpoint(2 * maxEndpoints) {
		h.note(e, paceQuick, now)
	}
	require.Len(t, h.firstQuick, maxEndpoints)
	require.Equal(t, paceSlow, h.paceOf(0, now, now), "a crawler does not displace the long polls")
}
