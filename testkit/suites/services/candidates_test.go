// This file tests failing candidates, and the operator's actions on a rollout.

package services

import (
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/access"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestRolloutOfABrokenVersionLosesNoRequest(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		old := w.deploy()
		stop := w.visit()
		for _, c := range []struct{ service, reason string }{
			{"run: [serve, exit-at-start]", "exit status 1"},
			{"run: [no-such-program]", "not found"},
			{"run: [serve, never-healthy]", "web1: "},
			{"run: [serve, never-healthy, ignore-sigterm]", "web1: "},
			{"run: [serve, exit-at-start, only-on=web3]", "web3: "},
			{"run: [serve]\nbefore: [false]", "before"},
			{"run: [serve]\nsecrets: [DATABASE_URL]", "DATABASE_URL"},
		} {
			r := w.try(c.service+probed, model.Reverted)
			require.Contains(t, r.Receipt.Reason, c.reason, c.service)
			require.Equal(t, old, r.Receipt.PriorVersion)
			w.runOnly(old)
		}
		require.Contains(t, w.try("run: [serve, exit-at-start]", model.Reverted).Receipt.Log[0], "started")
		w.Hosts[1].FillDisk(true)
		require.Regexp(t, "web2: .*(disk|free)", w.try(good, model.Reverted).Reason)
		w.Hosts[1].FillDisk(false)

		w.try("run: [serve, ignore-sigterm]"+probed, model.Live)
		w.runOnly(w.deploy())
		stop()
	})
}

// load sends each host enough requests for its error rate to be evaluated. It returns the number of failed requests.
func load(hosts ...*hosttest.Host) (failed int) {
	for _, h := range hosts {
		for range 25 {
			if status, _ := h.Request(production); status != http.StatusOK {
				failed++
			}
		}
	}
	return failed
}

func TestCanaryWithAHighErrorRateRevertsTheRollout(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		old := w.deploy()
		bad := w.try("run: [serve, answer-500, only-on=web2]"+probed, model.Live)
		w.Await("the watch rolls all hosts back", func() bool { load(w.Hosts...); return w.environment().Live.Action == model.Rollback })
		back := w.ends(*w.environment().Live, model.Live)
		require.Contains(t, back.Receipt.Reason, "web2 switched back from "+bad.Version)
		require.True(t, w.ends(bad, model.Live).Undone)
		w.serve(old, w.Hosts...)
		w.runOnly(old)

		w.set(func(s *model.Settings) {
			s.Rollout = model.Policy{Canary: 1, Soak: model.Duration(40 * time.Second), MaxErrors: "1%", Batch: "1"}
		})
		r := w.request(model.Deploy, model.RolloutRequest{Version: w.release("run: [serve, answer-500]" + probed)})
		w.Await("the canary answers", func() bool { return load(w.Hosts[0]) > 0 })
		w.ends(r, model.Reverted)
		require.Zero(t, load(w.Hosts...))

		r = w.request(model.Deploy, model.RolloutRequest{Version: w.release(good)})
		w.serve(r.Version, w.Hosts[0])
		<-time.After(35 * time.Second) // Wait longer than a host stays in a rollout without new orders (record.TokenTTL).
		require.Equal(t, []string{old}, w.Hosts[1].Running(production))
		w.ends(r, model.Live)
		w.serve(r.Version, w.Hosts...)
	})
}

func TestEnvironmentLifecycleCommandsReachAllHosts(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		require.Contains(t, w.refusal(envPath+"/rollback", model.RolloutRequest{}), "no earlier revision")
		first, second, third := w.deploy(), w.deploy(), w.deploy()
		require.Contains(t, w.refusal("/v1/releases/shop/"+second+"/delete", struct{}{}), "a rollback of environment shop/production would return to it")
		stop := w.visit()
		require.True(t, w.Hosts[0].KillProcess(production, second), "the prior process dies before the rollback")
		require.Equal(t, third, w.ends(w.request(model.Rollback, model.RolloutRequest{}), model.Live).Receipt.PriorVersion)
		w.serve(second, w.Hosts...)
		require.Equal(t, first, w.ends(w.request(model.Rollback, model.RolloutRequest{}), model.Live).Version, "a second rollback goes further back")
		w.ends(w.request(model.Rollback, model.RolloutRequest{Version: third}), model.Live)
		w.ends(w.request(model.Restart, model.RolloutRequest{}), model.Live)
		w.runOnly(third)

		w.set(func(s *model.Settings) { s.Env = map[string]string{"LOG_LEVEL": "debug"} })
		var plan model.Plan
		w.via.Call(http.MethodGet, envPath+"/plan", nil, &plan)
		require.Equal(t, []string{"env: LOG_LEVEL is added"}, plan.Changes)
		require.True(t, w.environment().Changed)
		r, resume := w.holdAt(receipt, third)
		w.via.Call(http.MethodPost, "/v1/rollouts/"+r.ID+"/abort", nil, nil)
		resume()
		require.Contains(t, w.ends(r, model.Reverted).Reason, "aborted by", "an abort that was accepted wins, even at the last moment")
		w.runOnly(third)
		stop()

		require.True(t, w.Hosts[1].KillProcess(production, third))
		require.Contains(t, w.finds("FY-SVC-020").Evidence, "web2")
		w.serve(third, w.Hosts...)
		var logs model.Logs
		w.via.Call(http.MethodGet, envPath+"/logs", nil, &logs)
		require.Contains(t, logs.Hosts[2].Text, "started "+third)

		require.Contains(t, w.refusal(envPath+"/delete", struct{}{}), "FY-SVC-003")
		w.ends(w.request(model.Stop, model.RolloutRequest{}), model.Live)
		w.runOnly()
		w.via.Call(http.MethodPost, envPath+"/delete", nil, nil)
		w.Await("the hosts have left", func() bool { return w.count(`SELECT count(*) FROM forge.host_orders`) == 0 })
		w.set(func(*model.Settings) {})
		w.deploy()
	})
}

func TestRolloutsOfServicesWithoutAPortGoLiveOrAreReverted(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.set(func(s *model.Settings) { s.Listen = "" })
		worker := w.try("run: [serve]", model.Live).Version
		w.try("run: [serve, die-after=1s, only-on=web3]", model.Reverted)
		w.runOnly(worker)
		site := w.try("activate: [true]\ncheck: [true]", model.Live).Version
		w.runOnly()
		bad := w.try("activate: [false]", model.Reverted).Version
		ran := slices.DeleteFunc(w.Hosts[0].Ran(), func(c string) bool { return c[0] != 'a' })
		require.Equal(t, []string{"activate shop/production " + site, "activate shop/production " + bad, "activate shop/production " + site}, ran)
	})
}

func TestNewerDeploymentSupersedesAConcurrentOne(t *testing.T) {
	sample.Long(t)
	inWorld(t, 3, func(t *testing.T, w *world) {
		w.deploy()
		stop := w.visit()
		running, resume := w.holdAt(model.Apply, w.release(good))
		versions := []string{w.release(good), w.release(good)}
		var requests [4]model.Rollout
		var errs [4]error
		var asking sync.WaitGroup
		for i := range requests { // Send each of two requests twice, to different daemons.
			asking.Go(func() {
				key := http.Header{access.IdempotencyHeader: {versions[i%2]}}
				_, errs[i] = w.Nodes[i%3].Ask(t.Context(), http.MethodPost, envPath+"/deploy", key, model.RolloutRequest{Version: versions[i%2]}, &requests[i])
			})
		}
		asking.Wait()
		require.Equal(t, [4]error{}, errs)
		require.Equal(t, [2]string{requests[0].ID, requests[1].ID}, [2]string{requests[2].ID, requests[3].ID})
		var history model.RolloutList
		w.via.Call(http.MethodGet, envPath+"/rollouts", nil, &history)
		resume()
		w.ends(running, model.Live)
		w.ends(history.Rollouts[1], model.Superseded)
		w.serve(w.ends(history.Rollouts[0], model.Live).Version, w.Hosts...)
		stop()
	})
}

func TestEnvironmentDeploysEachChannelPromotionOnce(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.via.Call(http.MethodPost, "/v1/channels/shop/stable", release.ChannelRequest{}, nil)
		w.set(func(s *model.Settings) { s.Follow = "shop/stable" })
		promote := func(version string, state model.State) model.Rollout {
			before := w.count(`SELECT count(*) FROM forge.rollouts`)
			w.via.Call(http.MethodPost, "/v1/channels/shop/stable/promote", release.PromoteRequest{Version: version}, nil)
			<-time.After(100 * time.Millisecond)
			var l model.RolloutList
			w.via.Call(http.MethodGet, envPath+"/rollouts", nil, &l)
			require.Len(t, l.Rollouts, before+1, "the publication wakes the coordinator, which does not wait for its next poll")
			return w.ends(l.Rollouts[0], state)
		}
		promote(w.release(good), model.Live)
		bad := promote(w.release("run: [serve, exit-at-start]"), model.Reverted).Version
		require.Contains(t, promote(w.release("run: [serve]\ndrain: soon"), model.Refused).Reason, "service.yaml:3")
		w.serve(promote(w.release(good), model.Live).Version, w.Hosts...)
		require.Contains(t, promote(bad, model.Refused).Reason, "was reverted")
		<-time.After(3 * time.Second)
		require.Equal(t, 5, w.count(`SELECT count(*) FROM forge.rollouts`))
	})
}

func TestInvalidServiceAndEnvironmentFilesChangeNothing(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		for service, cause := range map[string]string{
			"run: [serve]\nhelth: /up":       `service.yaml:3:1: .*helth`,
			"run: [./shop]":                  `service.yaml:2:.*the release has no file`,
			"run: [serve]\ndrain: 30":        `service.yaml:3:.*needs a unit`,
			"run: [serve]\n\thealth: /up":    `service.yaml:\d.*tabs`,
			"activate: [true]":               `service.yaml: run: shop/production listens on :8080`,
			"run: [serve]\nunpack: shop.tar": `service.yaml:3:.*no file`,
		} {
			require.Regexp(t, "FY-SVC-002.*"+cause, w.refusal(envPath+"/deploy", model.RolloutRequest{Version: w.release(service)}))
		}
		require.Contains(t, w.refusal(envPath+"/deploy", model.RolloutRequest{Version: "9.9"}), "no release shop 9.9")
		require.Contains(t, w.refusal("/v1/environments", model.Settings{Name: production, Hosts: []string{"a=b"}, Listen: "http"}), "listen: ")
		require.Equal(t, ":8080", w.environment().Settings.Listen)
		w.set(func(s *model.Settings) { s.Hosts = []string{"env=prod"} })
		require.Contains(t, w.refusal(envPath+"/deploy", model.RolloutRequest{Version: w.release(good)}), "no host has the labels env=prod")
		require.Zero(t, w.count(`SELECT count(*) FROM forge.rollouts`))
	})
}
