// This file tests that promotion gates, rollbacks and `follow` still see a release's correct history
// after a name is reused or an environment is stopped.

package services

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func unwatched(s *model.Settings) { s.Rollout.Watch = new(model.Duration) }

// decide requests a rollout, and returns it once it is live.
func (w *world) decide(action model.Action, version string) model.Rollout {
	w.t.Helper()
	return w.ends(w.request(action, model.RolloutRequest{Version: version}), model.Live)
}

func TestStoppingOrReusingAVersionNameDoesNotBypassTheGate(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.set(unwatched)
		w.via.Call(http.MethodPost, "/v1/channels/shop/gated", release.ChannelRequest{After: new(production)}, nil)
		promote := func(version string) (p release.Promotion) {
			w.via.Call(http.MethodPost, "/v1/channels/shop/gated/promote", release.PromoteRequest{Version: version}, &p)
			return p
		}
		createAgain := func(version, service string) {
			w.via.Call(http.MethodPost, "/v1/releases/shop/"+version+"/delete", release.DeleteRequest{GiveUpRollback: true}, nil)
			_, err := w.api().Release(t.Context(), "shop", version, service)
			require.NoError(t, err)
		}
		first, second, third := w.deploy(), w.deploy(), w.deploy()

		t.Log("a stop frees no release, and env deploy starts what was last live")
		w.decide(model.Stop, "")
		require.Contains(t, w.refusal("/v1/releases/shop/"+third+"/delete", struct{}{}), "is stopped, and would start it again")
		require.Contains(t, w.refusal("/v1/releases/shop/"+second+"/delete", struct{}{}), "a rollback of environment")
		require.Equal(t, third, w.decide(model.Deploy, "").Version)

		t.Log("a rollback after a stop shuts the gate")
		w.decide(model.Stop, "")
		createAgain(second, good) // Create the release again with the same files, which makes it the same release.
		w.decide(model.Rollback, second)
		require.Contains(t, w.promotionEnds(promote(third), release.Failed).Reason, "has rolled "+third+" back")
		require.Equal(t, 1, w.count(`SELECT count(*) FROM forge.rollouts WHERE undoes IS NOT NULL`))

		t.Log("other files under an old name have never been live")
		createAgain(first, "run: [false]")
		require.Contains(t, w.refusal(envPath+"/rollback", model.RolloutRequest{}), "has been deleted")
		require.Contains(t, w.refusal(envPath+"/rollback", model.RolloutRequest{Version: first}), "has been deleted")
		require.Contains(t, w.promotion(promote(first).ID).Waiting, "has not got "+first)
		w.decide(model.Stop, "")
		createAgain(second, "run: [false]")
		require.Contains(t, w.refusal(envPath+"/deploy", model.RolloutRequest{}), "created again with other files")
	})
}

func TestRecreatedEnvironmentStartsWithoutHistory(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.follow(unwatched)
		first := w.push(good)
		w.serve(first, w.Hosts...)
		bad := w.push(good)
		w.serve(bad, w.Hosts...)
		w.decide(model.Rollback, "")
		recommendation := "env deploy " + production + " " + bad
		require.NotContains(t, w.environment().Behind, recommendation)
		w.decide(model.Stop, "")
		require.Contains(t, w.environment().Behind, "to start "+first+" again")
		w.via.Call(http.MethodPost, envPath+"/delete", nil, nil)

		w.label("web1", model.LabelRequest{Add: []string{"mine"}})
		w.follow(func(s *model.Settings) { unwatched(s); s.Hosts = []string{rollouts.Label, "mine"} })
		w.Await("follow refuses the version", func() bool { r := w.environment().Latest; return r != nil && r.State == model.Refused })
		require.Contains(t, w.environment().Behind, bad+" was rolled back before")
		require.NotContains(t, w.environment().Behind, recommendation)
		require.Contains(t, w.refusal(envPath+"/deploy", model.RolloutRequest{}), "which was rolled back")

		require.Contains(t, w.refusal(envPath+"/rollback", model.RolloutRequest{}), "no earlier revision")
		require.Contains(t, w.refusal(envPath+"/rollback", model.RolloutRequest{Version: first}), "has never been live")
		w.Await("the old hosts have left", func() bool { return w.count(`SELECT count(*) FROM forge.host_orders WHERE host <> 'web1'`) == 0 })
		require.Equal(t, []model.HostOutcome{{Name: "web1", Outcome: "ordered"}}, w.decide(model.Stop, "").Receipt.Hosts)
		w.decide(model.Deploy, bad)
		w.serve(bad, w.Hosts[0])
	})
}
