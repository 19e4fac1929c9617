// This file tests that a fleet reports each of its failures once, even if daemons restart.

package bubble

import (
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// pager is a fake webhook receiver that records the kind and the code of each notification.
type pager struct {
	mu    sync.Mutex
	pages []string
}

func (p *pager) RoundTrip(r *http.Request) (*http.Response, error) {
	var body struct{ Data model.Notification }
	err := json.NewDecoder(r.Body).Decode(&body)
	p.mu.Lock()
	defer p.mu.Unlock()
	if body.Data.Code != "FY-CHECK-028" { // Ignore the disk space warning, because the test machine's real disk may be nearly full.
		p.pages = append(p.pages, string(body.Data.Kind)+" "+body.Data.Code)
	}
	return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, err
}

func (p *pager) take() (pages []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	pages, p.pages = slices.Sorted(slices.Values(p.pages)), nil
	return pages
}

func TestFleetReportsEachFailureOnce(t *testing.T) {
	sample.Long(t)
	db, p := pgtest.New(t), &pager{}
	t.Setenv("PAGER_SECRET", "the secret of the pager's webhook")
	synctest.Test(t, func(t *testing.T) {
		f := NewWith(t, db, Options{
			Size: 3, Seed: 1, Log: io.Discard, Outside: func(_ *Node, out *daemon.Outside) { out.Receivers = p },
			Config: func(cfg *config.Config) {
				secret := config.SecretRef{Source: config.FromEnv, Name: "PAGER_SECRET"}
				cfg.Notify.Receivers = []config.Receiver{{Kind: config.WebhookReceiver, Name: "on.call", URL: "http://pager.test", Secret: secret}}
			},
		})
		expect := func(want ...string) {
			t.Helper()
			f.pass(100 * time.Second)
			require.Equal(t, want, p.take())
		}
		dead, _ := f.ActiveAbove(fsm.ReleaseCoordinator, 0, f.Nodes...)
		second, last := f.except(dead)[0], f.except(dead)[1]
		dead.Kill()
		expect("fleet.failing " + health.CodeUnreachable)
		second.Kill()
		expect("fleet.failing " + health.CodeNoQuorum)
		last.Kill()
		require.NoError(t, last.Start(daemon.Start{}))
		expect()
		require.NoError(t, second.Start(daemon.Start{}))
		expect("fleet.mended " + health.CodeNoQuorum)
		require.NoError(t, dead.Start(daemon.Start{}))
		f.pass(45 * time.Second)
		expect("fleet.mended " + health.CodeUnreachable)
	})
}
