// This file tests that a service is never accidentally downgraded, or started again after a stop. It
// also tests that a host that still serves an old version is always reported.

package services

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	clustermodel "github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// backUp simulates a database backup. It copies the tables of services and secrets, and any extra
// tables given. The returned function restores the rows while the only daemon is stopped.
func (w *world) backUp(more ...string) (restore func()) {
	sql := `BEGIN; SET LOCAL session_replication_role = replica; ALTER TABLE forge.rollout_receipts DISABLE TRIGGER rollout_receipts_immutable;`
	for _, table := range append([]string{
		"environments", "rollouts", "rollout_receipts", "host_orders", "host_reports", "watch_failures", "commands", "task_schedules",
		"secrets", "secret_versions", "domains", "own_certificates", "issuances", "variables",
	}, more...) {
		w.exec(`DROP TABLE IF EXISTS saved_` + table + `; CREATE TEMP TABLE saved_` + table + ` AS TABLE forge.` + table)
		var columns string // a generated column cannot be inserted into, so list only the others
		const columnsSQL = `SELECT string_agg(quote_ident(attname), ', ') FROM pg_attribute WHERE attrelid = $1::text::regclass AND attnum > 0 AND attgenerated = ''`
		require.NoError(w.t, w.sql.QueryRow(w.t.Context(), columnsSQL, "forge."+table).Scan(&columns))
		sql += fmt.Sprintf(`DELETE FROM forge.%s; INSERT INTO forge.%[1]s (%[2]s) OVERRIDING SYSTEM VALUE SELECT %[2]s FROM saved_%[1]s;`, table, columns)
	}
	return func() {
		w.Nodes[0].Stop()
		w.exec(sql + `COMMIT`)
		require.NoError(w.t, w.Nodes[0].Start(daemon.Start{}))
	}
}

// recoverDatabase simulates a restore of the database: it raises the generation, and then calls restore. After a real restore, daemons
// refuse the database until the generation is raised. They cannot detect the simulated restore, so here the generation must be raised first.
func (w *world) recoverDatabase(restore func()) {
	view := w.via.Coordination().View()
	in := clustermodel.DatabaseRecoveryRequest{Confirm: view.ClusterID.String()}
	in.Generation = view.Generation + 1
	require.NoError(w.t, rollouts.Daemon{Client: w.admin, URL: "http://localhost"}.Post(w.t.Context(), "/v1/cluster/recover/database", in, nil))
	restore()
	w.ActiveAbove(role, view.Epoch, w.Nodes...)
}

func TestDatabaseRestoreDoesNotLetAStaleRolloutDowngradeHosts(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.deploy()
		waiting, resume := w.holdAt(model.Stage, w.release(good))
		restore := w.backUp()
		resume()
		w.ends(waiting, model.Live)
		newest := w.deploy()
		restore()
		require.Contains(t, w.ends(waiting, model.Reverted).Reason, "runs "+newest+", which the database lacks")
		w.runOnly(newest)
	})
}

func TestChosenVersionGoesLiveRightAfterTheOutageOfARestore(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.deploy()
		restore, chosen := w.backUp(), w.release(good)
		w.deploy()
		restore()
		w.finds("FY-SVC-022")

		admit := w.refuseDatabase()
		<-time.After(10 * time.Second)
		admit()
		<-time.After(2 * time.Second) // The coordinator is still patient with hosts that have not reconnected.
		r, resume := w.holdAt(model.Stage, chosen)
		<-time.After(time.Second)
		resume()
		w.ends(r, model.Live)
		w.serve(chosen, w.Hosts...)
	})
}

func TestDeployWithoutAVersionIsRefusedDuringARollout(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.deploy()
		r, resume := w.holdAt(model.Apply, w.release(good))
		require.Contains(t, w.refusal(envPath+"/deploy", model.RolloutRequest{}), "a rollout of "+r.Version+" in progress")
		resume()
		w.ends(r, model.Live)
		require.Equal(t, r.Version, w.ends(w.request(model.Deploy, model.RolloutRequest{}), model.Live).Version)
	})
}

func TestPromotionDoesNotSupersedeAStop(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.via.Call(http.MethodPost, "/v1/channels/shop/stable", release.ChannelRequest{}, nil)
		w.set(func(s *model.Settings) { s.Follow = "shop/stable" })
		_, resume := w.holdAt(model.Apply, w.release(good))
		stop := w.request(model.Stop, model.RolloutRequest{})
		w.push(good)
		require.Equal(t, 2, w.count(`SELECT count(*) FROM forge.rollouts WHERE finished_at IS NULL`), "the stop still waits")
		resume()
		w.ends(stop, model.Live)
		<-time.After(3 * time.Second)
		w.runOnly()
	})
}

func TestDoctorReportsARemovedHostThatReturns(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		old, away := w.deploy(), w.Hosts[2]
		away.KillLink()
		w.awaitPresent(2)
		w.via.Call(http.MethodPost, "/v1/hosts/web3/remove", nil, nil)
		live := w.try(good, model.Live).Version
		away.StartLink()
		require.Contains(t, w.finds("FY-SVC-021").Evidence, "web3 serves "+old)
		w.label("web3", model.LabelRequest{Add: []string{rollouts.Label}})
		w.serve(live, away)
	})
}
