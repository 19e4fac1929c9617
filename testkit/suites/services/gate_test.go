// This file tests a channel's gate when hosts are cut off by a network partition, and when a version starts well but fails later.

package services

import (
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

const gatedWatch = 30 * time.Second

// gate makes the test environment follow the channel shop/stable. It also creates the channel
// shop/gated, which accepts only versions that have been healthy in that environment.
func (w *world) gate() {
	w.follow(func(s *model.Settings) { s.Rollout.Watch = new(model.Duration(gatedWatch)) })
	w.via.Call(http.MethodPost, "/v1/channels/shop/gated", release.ChannelRequest{After: new(production)}, nil)
}

// pushToGate pushes a new version, and requests its promotion to shop/gated. It waits until all hosts serve the version, and returns the promotion.
func (w *world) pushToGate(service string) (p release.Promotion) {
	version := w.push(service)
	w.via.Call(http.MethodPost, "/v1/channels/shop/gated/promote", release.PromoteRequest{Version: version}, &p)
	for _, h := range w.Hosts {
		w.Await(h.Name+" answers from "+version, func() bool { return answer(h) == version })
	}
	return p
}

func (w *world) promotion(id string) (p release.Promotion) {
	w.via.Call(http.MethodGet, "/v1/promotions/"+id, nil, &p)
	return p
}

func (w *world) promotionEnds(p release.Promotion, state release.State) release.Promotion {
	w.t.Helper()
	require.True(w.t, within(2*time.Minute, func() bool { p = w.promotion(p.ID); return p.State.Final() }), "%+v", p)
	require.Equal(w.t, state, p.State, p.Reason)
	return p
}

func TestPromotionGateWaitsForAPartitionedHost(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.gate()
		w.promotionEnds(w.pushToGate(good), release.Published)
		p, cut := w.pushToGate("run: [serve, answer-500, only-on=web2]"+probed), w.Hosts[1]
		w.Net.Isolate(cut.Address())
		w.Await("the host switches back", func() bool { load(cut); return answer(cut) != p.Version })
		<-time.After(2 * gatedWatch)
		require.Contains(t, w.promotion(p.ID).Waiting, "has not been reported by web2")
		w.Heal()
		require.Contains(t, w.promotionEnds(p, release.Failed).Reason, "web2 switched back")

		t.Log("after ten minutes a notification names the host, and its removal opens the gate")
		p = w.pushToGate(good)
		w.Net.Isolate(cut.Address())
		<-time.After(2 * gatedWatch)
		const held = `SELECT count(*) FROM forge.notifications WHERE message->>'kind' = 'gate.held' AND message->>'cause' LIKE '%web2%'`
		require.Zero(t, w.count(held))
		w.exec(`BEGIN; SET LOCAL session_replication_role = replica; UPDATE forge.rollouts SET finished_at = finished_at - interval '10 min'; COMMIT`)
		w.Await("the notification", func() bool { return w.count(held) == 1 })
		require.Equal(t, release.Pending, w.promotion(p.ID).State)
		w.via.Call(http.MethodPost, "/v1/hosts/web2/remove", struct{}{}, nil)
		w.promotionEnds(p, release.Published)
	})
}

func TestGateBlocksAPromotionThatIsAlreadyApproved(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.gate()
		p := w.pushToGate(good)
		w.exec(`BEGIN; SET LOCAL session_replication_role = replica; UPDATE forge.promotions SET state = 'Approved' WHERE state = 'Pending'; COMMIT`)
		<-time.After(gatedWatch / 2)
		held := w.promotion(p.ID)
		require.Equal(t, release.Approved, held.State)
		require.Contains(t, held.Waiting, "must stay healthy through its watch")
		w.promotionEnds(p, release.Published)
	})
}

func TestGateBlocksPromotionIfAFirstDeploymentCrashes(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.gate()
		p := w.pushToGate("run: [serve, die-after=10s]" + probed)
		failed := w.promotionEnds(p, release.Failed)
		require.Contains(t, failed.Reason, "fail during its watch")
		require.Equal(t, model.FateFailed, failed.Outcomes[0].Fate)
		w.serve(p.Version, w.Hosts...)
		require.Equal(t, model.Deploy, w.environment().Live.Action, "it keeps running")

		t.Log("neither the same revision deployed again nor a reboot during the watch hides the failure")
		again := func() (next release.Promotion) {
			w.via.Call(http.MethodPost, "/v1/channels/shop/gated/promote", release.PromoteRequest{Version: p.Version}, &next)
			return next
		}
		w.ends(w.request(model.Deploy, model.RolloutRequest{Version: p.Version}), model.Live)
		w.promotionEnds(again(), release.Failed)
		restart := w.ends(w.request(model.Restart, model.RolloutRequest{}), model.Live)
		w.Await("every host watches", func() bool {
			return w.count(`SELECT count(*) FROM forge.host_reports WHERE report->>'decision' = $1 AND report ? 'watching'`, restart.ID) == 3
		})
		for _, h := range w.Hosts {
			h.Reboot()
		}
		w.promotionEnds(again(), release.Failed)
		require.Equal(t, 3, w.count(`SELECT count(*) FROM forge.watch_failures`))

		t.Log("a newer version does not clear it")
		w.promotionEnds(w.pushToGate(good), release.Published)
		w.promotionEnds(again(), release.Failed)
	})
}
