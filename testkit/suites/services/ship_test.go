// This file tests that forgeyard ship reports the true outcome when a version fails, the leader dies, the command is
// killed, or two run at once.

package services

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// pipeline runs the command line against the daemons of a world, as a CI job does.
type pipeline struct {
	w     *world
	token string
	admin bool // true if the pipeline uses the administration socket
	// answered is called for each request after the daemon has answered it. If it returns an error, the answer is dropped.
	answered func(r *http.Request) error
	killed   atomic.Bool // once it is set, no request reaches a daemon
	uploaded int64
	columns  int // width of the terminal, or 0 without one
	environ  []string
	piped    string     // standard input without a terminal
	typed    string     // what a person types at a terminal; "" means that there is none
	mu       sync.Mutex // files are uploaded concurrently
	// proxy stands between the command line and the pipeline's RoundTrip, unless it is nil.
	proxy http.RoundTripper
}

func (p *pipeline) RoundTrip(r *http.Request) (*http.Response, error) {
	n := p.w.Nodes[slices.IndexFunc(p.w.Nodes, func(n *bubble.Node) bool { return n.Name == r.URL.Host })]
	if !n.Running() || p.killed.Load() {
		return nil, &net.OpError{Op: "dial", Err: errors.New("connection refused")}
	}
	through := n.Client()
	if p.admin {
		through = p.w.admin
	}
	r = r.Clone(r.Context())
	if r.Host, r.URL.Host = "localhost", "localhost"; p.token != "" {
		r.Header.Set("Authorization", "Bearer "+p.token)
	}
	if r.URL.Path == "/v1/release-files" {
		p.mu.Lock()
		p.uploaded += r.ContentLength
		p.mu.Unlock()
	}
	answer, err := through.Transport.RoundTrip(r)
	if err == nil && p.answered != nil {
		if err := p.answered(r); err != nil {
			return nil, errors.Join(err, answer.Body.Close())
		}
	}
	return answer, err
}

func (p *pipeline) try(ctx context.Context, args ...string) (code int, out string) {
	var text bytes.Buffer
	for _, n := range p.w.Nodes {
		args = append(args, "--endpoint", "http://"+n.Name)
	}
	streams := cli.IO{In: strings.NewReader(p.typed + p.piped), Out: &text, Err: &text, ErrWidth: p.columns, Environ: p.environ}
	streams.InTTY, streams.OutTTY = p.typed != "", p.typed != ""
	code = cli.Run(ctx, streams, cli.Deps{Transport: cmp.Or[http.RoundTripper](p.proxy, p)}, args)
	p.w.t.Logf("forgeyard %s: %d\n%s", strings.Join(args[:2], " "), code, &text)
	return code, text.String()
}

// exits runs a command, and requires that it exits with code and prints the text want.
func (p *pipeline) exits(code int, want string, args ...string) string {
	p.w.t.Helper()
	got, out := p.try(p.w.t.Context(), args...)
	require.Equal(p.w.t, code, got, out)
	require.Contains(p.w.t, out, want)
	return out
}

// shipping writes a new version of a service file, and returns the arguments for deploying it with `forgeyard ship`.
func (w *world) shipping(service string, more ...string) []string {
	w.versions++
	file := filepath.Join(w.t.TempDir(), "service.yaml")
	require.NoError(w.t, os.WriteFile(file, fmt.Appendf(nil, "%s\n# change %d\n", service, w.versions), 0o600))
	return append([]string{"ship", production, "--service", file}, more...)
}

// withToken creates an API token, and returns a simulated CI pipeline that uses it.
func (w *world) withToken(name string, flags ...string) *pipeline {
	file := filepath.Join(w.t.TempDir(), "token")
	(&pipeline{w: w, admin: true}).exits(0, "written", append([]string{"token", "create", name, "--out", file}, flags...)...)
	text, err := os.ReadFile(file)
	require.NoError(w.t, err)
	return &pipeline{w: w, token: strings.TrimSpace(string(text))}
}

func (w *world) rolloutCount() int { return w.count(`SELECT count(*) FROM forge.rollouts`) }

const (
	passed   = "has passed its watch"
	diesLate = "run: [serve, die-after=4s]" + probed
)

func TestShipExitsWithZeroOnlyAfterTheWatch(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		ci := w.withToken("ci", "--ship", production)
		t.Log("a first version that crashes has nothing to go back to")
		first := w.shipping(diesLate)
		require.Contains(t, ci.exits(1, "has failed its watch, and was not rolled back", first...), "die-after=4s: started")
		ci.exits(1, "has failed its watch", first...)

		t.Log("a good version, and the same job again")
		large := filepath.Join(t.TempDir(), "large")
		require.NoError(t, os.WriteFile(large, make([]byte, 1<<20), 0o600))
		job := w.shipping(good, "--file", large)
		ci.columns = 200
		require.Regexp(t, `\ruploading: [\d.]+ (Ki)?B of 1.0 MiB \(\d+%\)`, ci.exits(0, passed, job...))
		ci.columns = 0
		live := w.environment()
		require.False(t, slices.ContainsFunc(live.Hosts, func(h model.HostStatus) bool { return h.Watching }))
		ci.uploaded = 0
		ci.exits(0, passed, job...)
		require.Equal(t, 2, w.rolloutCount())
		require.Zero(t, ci.uploaded)

		t.Log("a version that crashes is rolled back, and a repeated job does not bring it back")
		crashes := w.shipping(diesLate, "--file", large)
		require.Contains(t, ci.exits(1, "was rolled back to "+live.Live.Version, crashes...), "die-after=4s: started")
		require.Less(t, ci.uploaded, int64(1000), "the fleet has the large file")
		ci.exits(1, "was rolled back to "+live.Live.Version, crashes...)
		require.Equal(t, 4, w.rolloutCount())
		w.serve(live.Live.Version, w.Hosts...)

		ci.exits(1, "exit-at-start: started", w.shipping("run: [serve, exit-at-start]"+probed)...)
		ci.exits(1, "exists with other files", w.shipping(good, "--version", live.Live.Version)...)

		t.Log("env deploy")
		ci.exits(0, "the watch continues", "env", "deploy", production, w.release(good), "--wait")
		ci.exits(1, "was rolled back", "env", "deploy", production, w.release(diesLate), "--wait-for-watch")
		ci.exits(0, passed, "env", "deploy", production, w.release(good), "--wait-for-watch")

		t.Log("a host that is cut off during its watch is no good news")
		ci.answered = func(*http.Request) error {
			if slices.ContainsFunc(w.environment().Hosts, func(h model.HostStatus) bool { return h.Name == "web2" && h.Watching }) {
				ci.answered = nil
				w.Net.Isolate(w.Hosts[1].Address())
			}
			return nil
		}
		ci.exits(cli.ExitUnknown, "there is no result after 20s", w.shipping(good, "--timeout", "20s")...)
		require.Nil(t, ci.answered)
		w.Heal()
	})
}

func TestShipTokenCannotBypassItsEnvironmentOrPromotionGate(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const staging = "shop/staging"
		w.set(func(s *model.Settings) { s.Name, s.Listen = staging, ":8081" })
		reader := w.withToken("reader", "--permission", "env.read:shop,release.read:shop")
		reader.exits(cli.ExitDenied, "lacks release.create:shop and env.deploy:shop/production", w.shipping(good)...)
		require.Zero(t, reader.uploaded)

		toStaging := w.withToken("staging", "--ship", staging)
		toStaging.exits(cli.ExitDenied, "token create NAME --ship shop/production", w.shipping(good)...)
		toStaging.exits(cli.ExitDenied, "env.deploy", "env", "deploy", production, w.release(good))

		w.follow(func(*model.Settings) {})
		w.via.Call(http.MethodPost, "/v1/channels/shop/stable", release.ChannelRequest{After: new(staging), Approvals: new(1)}, nil)
		ci, job := w.withToken("ci", "--ship", production), w.shipping(good, "--version", "2")
		ci.exits(cli.ExitUnknown, "waits for the environment shop/staging", append(job, "--timeout", "10s")...)
		ci.exits(cli.ExitDenied, "env.deploy", "env", "deploy", production, "2")
		ci.exits(cli.ExitDenied, "env.deploy", "env", "deploy", staging, "2")
		toStaging.exits(0, passed, append([]string{"ship", staging}, job[2:]...)...)
		ci.exits(cli.ExitUnknown, "waits for approval (0 of 1)", append(job, "--timeout", "10s")...)
		var history release.History
		w.via.Call(http.MethodGet, "/v1/channels/shop/stable", nil, &history)
		require.Len(t, history.Promotions, 1)
		ci.exits(cli.ExitDenied, "release.approve", "release", "approve", history.Channel.InFlight)
		require.Nil(t, w.environment().Live)

		w.via.Call(http.MethodPost, "/v1/promotions/"+history.Channel.InFlight+"/approve", struct{}{}, nil)
		ci.exits(0, passed, job...)
		ci.exits(0, passed, job...)
		w.serve("2", w.Hosts...)
		require.Equal(t, 2, w.rolloutCount())

		t.Log("a version that fails in staging fails at the gate")
		job = w.shipping(diesLate)
		toStaging.exits(1, "was rolled back", append([]string{"ship", staging}, job[2:]...)...)
		ci.exits(1, "shop/staging has rolled", job...)

		t.Log("without a gate, the version fails in the environment that follows")
		w.via.Call(http.MethodPost, "/v1/channels/shop/stable", release.ChannelRequest{After: new(""), Approvals: new(0)}, nil)
		ci.exits(1, "was rolled back to 2", w.shipping(diesLate)...)
		job = w.shipping(good)
		ci.exits(0, passed, job...)
		w.ends(w.request(model.Stop, model.RolloutRequest{}), model.Live)
		ci.exits(cli.ExitUnknown, "was replaced before this command had seen", job...)
		ci.exits(1, "the environment is stopped", w.shipping(good)...)
	})
}

// step identifies a moment during `forgeyard ship`: the response to its nth HTTP request with this method and path suffix.
type step struct {
	method, path string
	nth          int
	watching     bool // true if only the requests during the watch period count
}

var shipSteps = []step{
	{http.MethodGet, "/shipments/" + production, 1, false},
	{http.MethodPost, "/release-files", 1, false},
	{http.MethodPost, "/releases", 1, false},
	{http.MethodPost, "/deploy", 1, false},
	{http.MethodGet, production, 1, true},
}

// at returns a simulated CI pipeline that fails at step s: it calls fault, and drops the HTTP
// response. The function struck reports whether that has happened yet.
func (w *world) at(s step, fault func()) (p *pipeline, struck func() bool) {
	seen, before := 0, w.rolloutCount()
	return &pipeline{w: w, answered: func(r *http.Request) error {
		if seen == s.nth || r.Method != s.method || !strings.HasSuffix(r.URL.Path, s.path) ||
			s.watching && w.count(`SELECT count(*) FROM forge.rollouts WHERE state = 'live'`) == before {
			return nil
		}
		if seen++; seen < s.nth {
			return nil
		}
		fault()
		return errors.New("connection reset")
	}}, func() bool { return seen == s.nth }
}

func TestRetryingAKilledShipCreatesNoSecondRollout(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		for i, s := range shipSteps {
			ctx, kill := context.WithCancel(t.Context())
			killed, struck := w.at(s, kill)
			job := w.shipping(good)
			code, _ := killed.try(ctx, job...)
			require.True(t, struck(), "%+v", s)
			require.NotZero(t, code)
			(&pipeline{w: w}).exits(0, passed, job...)
			require.Equal(t, i+1, w.rolloutCount())
			require.Equal(t, i+1, w.count(`SELECT count(*) FROM forge.releases`))
		}
	})
}

func TestShipSurvivesLosingTheLeader(t *testing.T) {
	sample.Long(t)
	inWorld(t, 3, func(t *testing.T, w *world) {
		for i, s := range append(slices.Clone(shipSteps), step{http.MethodPost, "/promote", 1, false}) {
			if s.path == "/promote" {
				w.follow(func(*model.Settings) {})
			}
			w.awaitHealthy()
			leader := w.Leader()
			ci, struck := w.at(s, leader.Kill)
			// Put the leader first among the endpoints, so that it is asked first.
			ci.exits(0, passed, append(w.shipping(good), "--endpoint", "http://"+leader.Name)...)
			require.True(t, struck(), "%+v", s)
			require.Equal(t, i+1, w.rolloutCount())
			require.NoError(t, leader.Start(daemon.Start{}))
		}
	})
}

func TestConcurrentShipsSucceedOnlyIfTheirVersionStaysLive(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		together := func(delay time.Duration, jobs ...[]string) (codes [2]int, outs [2]string) {
			var running sync.WaitGroup
			for i, job := range jobs {
				running.Go(func() { codes[i], outs[i] = (&pipeline{w: w}).try(t.Context(), slices.Clone(job)...) })
				<-time.After(delay)
			}
			running.Wait()
			return codes, outs
		}
		job := w.shipping(good)
		codes, _ := together(0, job, job)
		require.Equal(t, [2]int{0, 0}, codes)
		require.Equal(t, 1, w.rolloutCount())

		for _, follows := range []bool{false, true} {
			w.set(func(s *model.Settings) { s.Rollout.Watch = new(model.Duration(15 * time.Second)) })
			if follows {
				w.follow(func(s *model.Settings) { s.Rollout.Watch = new(model.Duration(15 * time.Second)) })
			}
			for _, delay := range []time.Duration{0, 2 * time.Second} {
				versions := [2]string{fmt.Sprint("a", w.versions), fmt.Sprint("b", w.versions)}
				codes, outs := together(delay, w.shipping(good, "--version", versions[0]), w.shipping(good, "--version", versions[1]))
				winner := slices.Index(versions[:], w.environment().Live.Version)
				w.serve(versions[winner], w.Hosts...)
				require.Zero(t, codes[winner])
				require.Equal(t, 1, codes[1-winner])
				require.Regexp(t, "was replaced before its watch period was over|state (is )?superseded|the channel has moved on", outs[1-winner])
			}
		}
	})
}

func TestLongPollOfARolloutReturnsWhenTheRolloutFinishes(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		read := func(r model.Rollout) (now model.Rollout, took time.Duration) {
			began := time.Now()
			w.via.Call(http.MethodGet, "/v1/rollouts/"+r.ID+"?wait_ms=2000", nil, &now)
			return now, time.Since(began)
		}
		r, took := read(w.request(model.Deploy, model.RolloutRequest{Version: w.release("run: [serve]\nhealth: {steady: 2500ms}")}))
		require.Equal(t, model.Running, r.State)
		require.GreaterOrEqual(t, took, 2*time.Second)
		for !r.State.Final() || !r.Hosts[0].Current {
			require.GreaterOrEqual(t, took, 2*time.Second, "only the end of the rollout ends the wait early")
			r, took = read(r)
		}
		require.Equal(t, model.Live, r.State)
		require.Less(t, time.Since(*r.FinishedAt), 500*time.Millisecond)
		_, took = read(r)
		require.Less(t, took, time.Second)
		_, err := w.via.Ask(t.Context(), http.MethodGet, "/v1/rollouts/"+r.ID+"?wait_ms=2001", nil, nil, nil)
		require.ErrorContains(t, err, "from 0 to 2000")
	})
}
