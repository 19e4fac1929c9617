// This file tests rollbacks, restores and secret downloads in a fleet that already has another fault.

package services

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	stored "github.com/forgeyard/forgeyard/roles/secret/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestRollbackSkipsASecretValueThatFailedARestart(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.writeSecretKey()
		w.store("revoked")
		first := w.try(withSecret, model.Live)
		w.store("working")
		w.try(withSecret, model.Live)
		w.store("wrong one")
		w.ends(w.request(model.Restart, model.RolloutRequest{}), model.Reverted)
		back := w.ends(w.request(model.Rollback, model.RolloutRequest{}), model.Live)
		require.Equal(t, []string{"PASSWORD"}, back.SkippedSecrets)
		w.serve(first.Version, w.Hosts...)
		w.runWith("working", w.Hosts...)

		t.Log("a revert passes over the refused value")
		w.store("wrong again")
		var change stored.Change
		w.via.Call(http.MethodPost, "/v1/secret-reverts", stored.RevertRequest{Scope: stored.Scope{Environment: production}, Name: "PASSWORD"}, &change)
		require.EqualValues(t, 2, change.RevertedTo)
		require.Empty(t, w.ends(w.request(model.Restart, model.RolloutRequest{}), model.Live).SkippedSecrets)
		w.runWith("working", w.Hosts...)

		t.Log("a week later, only the values that rollouts have are left")
		w.store("never used")
		w.store("the newest")
		const versions = `SELECT count(*) FROM forge.secret_versions`
		before := w.count(versions)
		w.exec(`UPDATE forge.secrets SET set_at = set_at - interval '8 days'`)
		w.Await("the unused value is deleted", func() bool { return w.count(versions) == before-1 })
	})
}

func TestRollbackSkipsASecretValueThatIsBeingReverted(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.writeSecretKey()
		w.store("working")
		first := w.try(withSecret, model.Live)
		w.try(withSecret, model.Live)
		w.store("wrong one")
		receipt := &trap{resume: make(chan struct{})}
		w.trap.Store(receipt)
		w.request(model.Restart, model.RolloutRequest{})
		w.Await("the restart is about to end", receipt.reached.Load)
		require.Equal(t, 1, w.count(`SELECT count(*) FROM forge.rollouts WHERE state = 'running' AND progress->>'phase' = 'revert'`))

		back := w.request(model.Rollback, model.RolloutRequest{})
		close(receipt.resume)
		require.Equal(t, []string{"PASSWORD"}, w.ends(back, model.Live).SkippedSecrets)
		w.serve(first.Version, w.Hosts...)
		w.runWith("working", w.Hosts...)
	})
}

func TestDatabaseRestoreDoesNotRerunAPartitionedHostsTask(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		defer w.watchTasks()()
		w.try(good+"\ntasks: {bill: {run: [true, take=100s], timeout: 110s}}", model.Live)
		w.Await("the task has its schedule", func() bool { return w.count(`SELECT count(*) FROM forge.task_schedules`) == 1 })
		restore := w.backUp()
		w.via.Call(http.MethodPost, envPath+"/tasks/bill/run", struct{}{}, nil)
		cut := w.taskHost()
		w.Net.Isolate(cut.Address())
		w.recoverDatabase(restore)
		w.Await("the restore is noticed", func() bool { return w.count(`SELECT count(unsure_until) FROM forge.task_schedules`) == 1 })
		w.awaitPresent(2)
		w.via.Call(http.MethodPost, envPath+"/tasks/bill/run", struct{}{}, nil)
		<-time.After(20 * time.Second)
		require.Equal(t, 1, cut.RunsTasks(production), "the first start must still run")
		const started = `SELECT count(started_at) FROM forge.commands`
		require.Zero(t, w.count(started))
		require.True(t, within(3*time.Minute, func() bool { return w.count(started) == 1 }), "the task starts once the lease is over")
	})
}

func TestHostFetchesSecretsFromADaemonThatHasTheKey(t *testing.T) {
	sample.Long(t)
	keyless, daemons := filepath.Join(t.TempDir(), "absent"), 0
	inWorldWith(t, 3, func(cfg *config.Config) {
		if daemons++; daemons > 1 {
			cfg.Secrets.Keys = []config.SecretRef{{Source: config.FromFile, Name: keyless}}
		}
	}, func(t *testing.T, w *world) {
		w.writeSecretKey()
		w.store("sesame")
		require.NotZero(t, w.count(`SELECT count(*) FROM forge.hosts WHERE node <> $1`, w.via.ID.String()), "a host must be linked to a daemon without the key")
		w.try(withSecret, model.Live)
		w.runWith("sesame", w.Hosts...)

		require.NoError(t, os.Remove(w.SecretKeyFile()))
		reason := w.try(withSecret, model.Reverted).Reason
		for _, n := range w.Nodes {
			require.Contains(t, reason, n.AgentAddress())
		}
	})
}

func TestMetricsOfADeletedEnvironmentAreRemoved(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		counted := func() bool {
			answer, err := w.via.Client().Get("http://localhost/metrics")
			require.NoError(t, err)
			defer answer.Body.Close()
			text, err := io.ReadAll(answer.Body)
			require.NoError(t, err)
			return strings.Contains(string(text), `forgeyard_service_requests_total{environment="shop/production"}`)
		}
		w.deploy()
		require.True(t, within(time.Minute, func() bool { <-time.After(5 * time.Second); return counted() }))
		w.ends(w.request(model.Stop, model.RolloutRequest{}), model.Live)
		w.runOnly()
		w.via.Call(http.MethodPost, envPath+"/delete", struct{}{}, nil)
		require.True(t, within(time.Minute, func() bool { <-time.After(5 * time.Second); return !counted() }))
	})
}
