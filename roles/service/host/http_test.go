// This file tests HTTP services as real processes behind the real proxy.

package host_test

import (
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/net/websocket"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// openLongRequests opens a slow response and a WebSocket. The returned function checks that both still work, and ends them.
func (m *machine) openLongRequests(version string) (finish func()) {
	t, file := m.t, filepath.Join(m.t.TempDir(), "finish")
	slow, err := m.client.Get("http://" + m.public + "/slow?until=" + file)
	require.NoError(t, err)
	start := make([]byte, len(version))
	_, err = io.ReadFull(slow.Body, start) // The first bytes must arrive before the response ends.
	require.NoError(t, err)
	socket, err := websocket.Dial("ws://"+m.public+"/socket", "", "http://"+m.public)
	require.NoError(t, err)
	return func() {
		var echo string
		require.NoError(t, websocket.Message.Send(socket, "hello"))
		require.NoError(t, websocket.Message.Receive(socket, &echo))
		require.Equal(t, version+" hello", echo)
		require.NoError(t, socket.Close())
		require.NoError(t, os.WriteFile(file, nil, 0o600))
		rest, err := io.ReadAll(slow.Body)
		require.NoError(t, err)
		require.Equal(t, version+" done", string(start)+string(rest))
	}
}

func TestHTTPDeploymentsLoseNoRequest(t *testing.T) {
	t.Parallel()
	m := startMachine(t)
	m.deploy(m.web("1"), 0)
	stop := m.traffic()

	first, finishFirst := m.servingPID(), m.openLongRequests("1")
	r := m.commit(m.web("2"))
	require.Equal(t, "1", m.get("/"), "the candidate gets nothing before the decision")
	m.stopLink()
	m.decide(r, 0)
	m.startLink()
	m.awaitServing(r.Candidate)
	second := m.servingPID()

	canary := m.rollout(m.web("3"))
	canary.Traffic = true
	m.advance(canary, model.Verified)
	third, finishThird := m.servingPID(), m.openLongRequests("3")
	m.abort()
	require.Equal(t, second, m.servingPID(), "the switch back uses the old process")

	finishFirst()
	finishThird()
	m.awaitEnd(first)
	m.awaitEnd(third)
	answers := stop()
	require.Subset(t, []string{"1", "1+", "2", "2+", "3", "3+"}, slices.Collect(maps.Keys(answers)))
	require.Subset(t, slices.Collect(maps.Keys(answers)), []string{"1+", "2+"})
}

func TestBrokenNewVersionsLeaveTheOldVersionServing(t *testing.T) {
	t.Parallel()
	m := startMachine(t)
	m.deploy(m.web("1"), 0)
	pid, stop := m.servingPID(), m.traffic()
	m.setSecret(shop, "TOKEN", "open-sesame")
	sick := m.webService("never-healthy")
	sick.Health.Within = model.Duration(time.Second)
	shell := func(script string) []string { return []string{"sh", "-c", script} }
	for _, c := range []struct {
		service model.Service
		failure string
		log     []string
	}{
		{model.Service{Run: []string{"./absent"}}, "no such file", nil},
		{model.Service{Run: shell(`echo "bad token $TOKEN on $FORGEYARD_HOST"; exit 4`), Secrets: []string{"TOKEN"}}, "run: exit status 4", []string{"bad token *** on web-1"}},
		{sick, "not healthy within 1s", nil},
		{model.Service{Run: sick.Run, Secrets: []string{"OTHER"}}, "this host has no secret OTHER", nil},
		{model.Service{Run: m.webService().Run, Before: shell("echo changed > VERSION")}, "VERSION has changed", nil},
	} {
		got := m.advance(m.rollout(m.instance("2", m.listen(), c.service, nil)), model.Committed)
		require.Contains(t, got.Failure, c.failure)
		require.Equal(t, c.log, got.Log)
	}
	require.Contains(t, m.output(100), " 2 bad token *** on web-1\n")
	require.Equal(t, pid, m.servingPID())
	require.ElementsMatch(t, []string{"1", "1+"}, slices.Collect(maps.Keys(stop())))
}

func TestHostRollsBackOnAHighErrorRate(t *testing.T) {
	t.Parallel()
	m := startMachine(t)
	m.deploy(m.web("1"), 0)
	exceed := func() {
		for range wire.MinRequests {
			require.Equal(t, "500 <nil>", m.get("/"))
		}
	}
	canary := m.rollout(m.web("2", "answer-500"))
	canary.Traffic = true
	m.advance(canary, model.Applied)
	exceed()
	got := m.await("the revert", func(r wire.Report) bool { return r.Step == model.NoStep })
	require.Equal(t, "20 of 20 requests got no answer or a 5xx answer, and max_errors is 10%", got.Failure)
	require.Equal(t, "1", m.get("/"))

	m.deploy(m.web("3", "answer-500"), time.Hour)
	exceed()
	m.await("the rejection", func(r wire.Report) bool { return r.Rejected != "" })
	require.Equal(t, "1", m.get("/"))
}

func TestHostDoesNotRollBackForLongLivedOrAbortedRequests(t *testing.T) {
	sample.Long(t)
	t.Parallel()
	m := startMachine(t)
	m.deploy(m.web("1"), 0)
	m.deploy(m.web("2"), time.Hour)
	var finish []func()
	for range wire.MinRequests {
		finish = append(finish, m.openLongRequests("2"))
	}
	var visitors sync.WaitGroup
	for range wire.MinRequests {
		visitors.Go(func() { assert.Equal(t, "2", m.get("/poll")) })
		visitors.Go(func() {
			_, err := (&http.Client{Timeout: 300 * time.Millisecond}).Get("http://" + m.public + "/poll")
			assert.Error(t, err)
		})
	}
	visitors.Wait()
	for _, f := range finish {
		f()
	}
	require.True(t, m.report().Watching)
	require.Empty(t, m.report().Rejected)
	require.Equal(t, "2", m.get("/"))
}

func TestRollbackLosesNoRequestIfThePreviousProcessHasCrashed(t *testing.T) {
	t.Parallel()
	m := startMachine(t)
	m.deploy(m.web("1"), 0)
	prior := m.servingPID()
	stubborn := m.webService("ignore-sigterm")
	stubborn.Drain = model.Duration(time.Second)
	canary := m.rollout(m.instance("2", m.listen(), stubborn, nil))
	canary.Traffic = true
	m.advance(canary, model.Applied)
	candidate, stop := m.servingPID(), m.traffic()
	m.kill(prior)
	m.await("the restart", func(wire.Report) bool { return strings.Contains(m.output(10), "1 == run: ended by a signal") })
	m.abort()
	require.Equal(t, "1", m.get("/"))
	m.awaitEnd(candidate)
	require.Subset(t, []string{"1", "1+", "2", "2+"}, slices.Collect(maps.Keys(stop())))
}

func TestProxyForwardsRequestsAndNeverRetriesAPost(t *testing.T) {
	t.Parallel()
	m := startMachine(t)
	m.deploy(m.web("1"), 0)
	req, err := http.NewRequest(http.MethodGet, "http://"+m.public+"/headers?a=1;b=2", nil)
	require.NoError(t, err)
	req.Host, req.Header = "shop.example", http.Header{"X-Forwarded-For": {"203.0.113.7"}, "X-Forwarded-Proto": {"https"}}
	res, err := m.client.Do(req)
	require.NoError(t, err)
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	require.NoError(t, err)
	require.Equal(t, "shop.example a=1;b=2 127.0.0.1 http shop.example\n", string(text))

	require.Equal(t, "502 <nil>", m.call(http.MethodPost, "/crash", ""))
	m.await("the restart", func(r wire.Report) bool { return r.Restarts == 1 && r.Healthy })
	require.Equal(t, 1, strings.Count(m.output(100), "crashing on request"))
}

func TestRebootedHostServesOfflineAndIgnoresStaleOrders(t *testing.T) {
	t.Parallel()
	m := startMachine(t)
	m.deploy(m.web("1"), 0)
	m.advance(m.rollout(m.web("2")), model.Verified)
	pid := m.servingPID()
	m.stopLink()
	require.NoError(t, m.keeper.Kill())
	m.awaitEnd(pid)
	m.startKeeper()
	m.until("the last finalized revision answers", func() bool { return m.get("/") == "1" })

	// This order comes from a former coordinator with an old epoch. It would stop the service if the host obeyed it.
	m.send(wire.Order{Environment: shop, Stamp: wire.Stamp{Generation: 1, Epoch: 4, Seq: 999}, Live: wire.Decision{ID: "stop", Number: 9}})
	m.startLink()
	m.await("the report of the reboot", func(r wire.Report) bool { return r.Failure != "" })
	m.output(1) // Ask for the logs and wait for the answer, which shows that the host has processed the order.
	m.order(nil)
	require.False(t, m.awaitServing(*m.live.Instance).Holds)
}
