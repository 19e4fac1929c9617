// This file tests notifications when some receivers fail, and after a disaster recovery. It checks
// what the working receiver and the heartbeat monitor are sent.

package bubble

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// chats is a fake for all notification receivers and for the heartbeat monitor. A request's host name selects which of them it goes to.
type chats struct {
	deleted, heard sync.Map
	beats          atomic.Int64
}

func (c *chats) RoundTrip(r *http.Request) (*http.Response, error) {
	if _, gone := c.deleted.Load(r.URL.Host); gone {
		return &http.Response{StatusCode: http.StatusGone, Body: http.NoBody}, nil
	}
	body, err := io.ReadAll(r.Body)
	c.heard.Store(r.URL.Host+" "+string(body), true)
	if r.URL.Host == "monitor.test" {
		c.beats.Add(1)
	}
	return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, err
}

func (c *chats) transcript() (text string) {
	for line := range c.heard.Range {
		text += line.(string) + "\n"
	}
	return text
}

func TestMonitoringHeartbeatStopsWhileNotificationsFail(t *testing.T) {
	sample.Long(t)
	db, c := pgtest.New(t), &chats{}
	t.Setenv("MONITOR", "http://monitor.test")
	synctest.Test(t, func(t *testing.T) {
		var admin *http.Client
		f := NewWith(t, db, Options{
			Size: 1, Seed: 1, Log: io.Discard,
			Outside: func(n *Node, out *daemon.Outside) {
				out.Receivers = c
				out.Admin, admin = n.AdminSocket()
			},
			Config: func(cfg *config.Config) {
				cfg.Notify.Heartbeat = config.SecretRef{Source: config.FromEnv, Name: "MONITOR"}
				cfg.Notify.Receivers = []config.Receiver{
					{Kind: config.SlackReceiver, Name: "ops", URL: "http://ops.test"},
					{Kind: config.SlackReceiver, Name: "shop", URL: "http://shop.test", Projects: []string{"shop"}},
				}
			},
		})
		n, _ := f.ActiveAbove(fsm.ReleaseCoordinator, 0, f.Nodes...)
		post := func(path, body string) {
			answer, err := admin.Post("http://localhost"+path, "application/json", strings.NewReader(body))
			require.NoError(t, err)
			defer answer.Body.Close()
			text, _ := io.ReadAll(answer.Body)
			require.Equal(t, http.StatusOK, answer.StatusCode, "%s", text)
		}
		recoverDatabase := func() {
			s := n.Status()
			request := model.DatabaseRecoveryRequest{Confirm: s.ClusterID.String(), StoreChoices: model.StoreChoices{Generation: s.Generation + 1}}
			body, err := json.Marshal(request)
			require.NoError(t, err)
			post("/v1/cluster/recover/database", string(body))
		}
		beats := func() bool {
			before := c.beats.Load()
			f.pass(70 * time.Second)
			return c.beats.Load() > before
		}
		require.True(t, beats())
		require.NotContains(t, c.transcript(), "restored")
		recoverDatabase()
		f.Await("the recovery is announced", func() bool { return strings.Contains(c.transcript(), "was restored or recovered") })

		c.deleted.Store("ops.test", true)
		c.deleted.Store("shop.test", true)
		recoverDatabase() // Recovering the database triggers a notification.
		f.pass(130 * time.Second)
		require.False(t, beats(), "no receiver works")

		c.deleted.Delete("shop.test")
		post("/v1/notifications/test", "{}")
		require.True(t, beats(), "a test has shown that one works again")
		f.pass(time.Minute)
		require.Regexp(t, "shop.test .*notifications do not reach", c.transcript(), "whatever its filters are")
	})
}
