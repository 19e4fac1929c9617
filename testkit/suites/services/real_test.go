//go:build e2e

// This file tests a sample of the faults with real processes, under keep-alive requests, slow responses and WebSockets.

package services

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/net/websocket"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

func get(c *http.Client, url string) (version string, err error) {
	answer, err := c.Get(url)
	if err != nil {
		return "", err
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err == nil && answer.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s answers %s", url, answer.Status)
	}
	return string(text), err
}

// chat holds one WebSocket open for half a second.
func chat(address string) (version string, err error) {
	c, err := websocket.Dial("ws://"+address+"/socket", "", "http://"+address)
	if err != nil {
		return "", err
	}
	defer c.Close()
	for i := 0; i < 5 && err == nil; i++ {
		<-time.After(100 * time.Millisecond)
		err = errors.Join(websocket.Message.Send(c, "hello"), websocket.Message.Receive(c, &version))
	}
	return version, err
}

// visit sends keep-alive requests, slow requests and WebSocket messages to every host until the returned
// function is called. It fails the test if a request fails, or is answered by a version that is not live yet.
func (m *team) visit() (stop func()) {
	var visiting sync.WaitGroup
	var mu sync.Mutex
	var failures error
	first := map[string]time.Time{}
	ctx, cancel := context.WithCancel(m.t.Context())
	c := &http.Client{Transport: &http.Transport{}, Timeout: patience}
	for _, address := range m.addresses {
		for _, ask := range []func() (string, error){
			func() (string, error) { return get(c, "http://"+address) },
			func() (string, error) { return get(c, "http://"+address+"/slow") },
			func() (string, error) { return chat(address) },
		} {
			visiting.Go(func() {
				for err := error(nil); ctx.Err() == nil && err == nil; <-time.After(20 * time.Millisecond) {
					var version string
					version, err = ask()
					mu.Lock()
					if failures = errors.Join(failures, err); first[version].IsZero() {
						first[version] = time.Now()
					}
					mu.Unlock()
				}
			})
		}
	}
	m.t.Cleanup(visiting.Wait)
	return func() {
		cancel()
		visiting.Wait()
		c.CloseIdleConnections()
		require.NoError(m.t, failures)
		require.Greater(m.t, len(first), 1)
		for version, at := range first {
			require.True(m.t, m.holds(`SELECT min(finished_at) < $2 FROM forge.rollouts WHERE state = 'live' AND version = $1`, version, at), "%s answered before it was live", version)
		}
	}
}

func (m *team) requireServed(version string) {
	m.t.Helper()
	for _, address := range m.addresses {
		got, err := get(&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}, "http://"+address)
		require.NoError(m.t, err)
		require.Equal(m.t, version, got)
	}
}

func TestRolloutsWithRealProcessesLoseNoRequestUnderFaults(t *testing.T) {
	m, ctx := newTeam(t, fleet.Options{Fsync: true}, "rollout: {watch: 1s}"), t.Context()
	const service = "health: {http: /up, steady: 500ms}"
	live := m.release("", service)
	require.Contains(t, m.run("env", "deploy", production, live, "--wait", "-o", "wide"), "host-3  committed")
	stop := m.visit()
	for _, c := range []struct {
		name  string
		phase model.Phase
		fault func(owner *fleet.Node) (repair func() error)
	}{
		{"coordinator killed", model.Canary, func(n *fleet.Node) func() error {
			require.NoError(t, n.Kill())
			return func() error { return n.Resume(ctx) }
		}},
		{"coordinator paused", model.Apply, func(n *fleet.Node) func() error {
			require.NoError(t, n.Pause(ctx))
			return func() error { return n.Resume(ctx) }
		}},
		{"coordinator cut off", model.Canary, func(n *fleet.Node) func() error {
			require.NoError(t, m.Partition(n.Name, true))
			return func() error { return m.Heal(n.Name) }
		}},
		{"link killed", model.Apply, func(*fleet.Node) func() error {
			require.NoError(t, errors.Join(m.Hosts()[1].Link.Kill(), m.Hosts()[1].Link.Start()))
			return func() error { return nil }
		}},
		{"database crashed", model.Canary, func(*fleet.Node) func() error {
			require.NoError(t, errors.Join(m.KillPostgres(ctx), m.StartPostgres(ctx)))
			return func() error { return nil }
		}},
	} {
		t.Log(c.name)
		require.NoError(t, m.WaitHealthy(ctx))
		owner, _, err := m.RoleOwner(ctx, role, 0)
		require.NoError(t, err)
		live = m.release("", service)
		r := m.rollout("deploy", live, "--idempotency-key", live)
		m.awaitPhase(r, c.phase)
		struck := time.Now()
		repair := c.fault(owner)
		m.await("the rollout ends", func() bool { return m.holds(`SELECT finished_at IS NOT NULL FROM forge.rollouts WHERE id = $1`, r.ID) })
		require.NoError(t, errors.Join(repair(), m.WaitHealthy(ctx)))
		ended := m.rollout("deploy", live, "--idempotency-key", live, "--wait")
		require.Equal(t, r.ID, ended.Receipt.Rollout)
		require.True(t, ended.Receipt.FinishedAt.After(struck), "the fault came too late")
		m.requireServed(live)
	}

	code, out := m.try("env", "deploy", production, m.release(", no database", service), "--wait")
	require.Equal(t, 1, code)
	require.Regexp(t, `(?s)reverted.*cannot start: no database.*FY-SVC-010`, out)
	m.awaitPhase(m.rollout("deploy", m.release("", "health: {steady: 1h}")), model.Canary)
	require.Equal(t, model.Reverted, m.rollout("abort", "--wait").State)
	m.requireServed(live)
	require.Contains(t, m.run("env", "logs", production), "host-2 | ")
	require.Contains(t, m.run("env", "plan", production, "1.0.1"), "version: "+live+" becomes 1.0.1")
	require.Contains(t, m.run("env", "receipt", production), "aborted by")
	m.requireServed(m.rollout("rollback", "--to", "1.0.1", "--wait").Version)
	m.rollout("restart", "--wait")
	stop()
	require.Regexp(t, `shop/production +live +1.0.1 +3/3`, m.run("env", "list"))
	require.Regexp(t, `host-1 +healthy +1.0.1`, m.run("env", "status", production))
	require.Regexp(t, `host-1 +present +env=production +shop/production`, m.run("host", "list"))
	require.Regexp(t, `undone +deploy +`+live, m.run("env", "history", production))

	code, out = m.try("env", "set", m.write("bad.yaml", "name: shop/production\nhosts: [env=production]\nrollout:\n  soak: 2m\n"))
	require.Equal(t, 2, code)
	require.Regexp(t, `bad.yaml:4:\d+: .*this field applies only to a rollout with a canary`, out)
	m.rollout("stop", "--yes", "--wait")
	m.run("env", "delete", production, "--yes")
	require.True(t, m.holds(`SELECT count(*) = (SELECT count(*) FROM forge.rollout_receipts) FROM forge.rollouts`))
}
