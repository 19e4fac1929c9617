// This test makes PostgreSQL lose its last commits during a deployment, and then recovers the database.

package deploy_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
)

// forget deletes a deployment request from the database, as if its commits had been lost.
func (f *fleet) forget(target model.Target) {
	_, err := f.sql.Exec(f.t.Context(), fmt.Sprintf(`
		SET LOCAL session_replication_role = replica;
		ALTER TABLE forge.deploy_receipts DISABLE TRIGGER deploy_receipts_immutable;
		DELETE FROM forge.deploy_receipts WHERE target_id = '%s';
		DELETE FROM forge.deployments WHERE target_id = '%[1]s';
		DELETE FROM forge.deploy_targets WHERE id = '%[1]s';
		ALTER TABLE forge.deploy_receipts ENABLE ALWAYS TRIGGER deploy_receipts_immutable`, target.ID))
	require.NoError(f.t, err)
}

func recoveredDatabaseEndsALostTransaction(t *testing.T, f *fleet) {
	for _, state := range []string{"verified", "committed"} {
		owner, _, _ := f.settled()
		// Block the coordinator before the nodes commit, or after they have committed and before it can roll them back.
		fault := "stop commit"
		if state == "committed" {
			fault = "lose-reply commit"
			f.faults(owner).arm(t, "stop rollback")
		}
		f.faults(owner).arm(t, fault)
		began, target := time.Now(), f.start(owner)
		if f.awaitHit(owner, fault); state == "committed" {
			f.awaitHit(owner, "stop rollback")
		}
		f.forget(target)
		<-time.After(time.Second)
		for _, n := range f.status(owner).Nodes {
			require.EqualValues(t, state, n.Report.Transaction, "only a recovery makes the loss final")
		}

		// Perform the two steps of `cluster recover database` directly, because its API route is available only on the administration socket.
		v := owner.Coordination().View()
		_, err := f.sql.Exec(t.Context(), `SELECT coordination.recover_database($1, $2)`, int64(v.Generation), int64(v.Generation+1))
		require.NoError(t, err)
		f.Commit(func(v fsm.View) fsm.Command {
			return fsm.RaiseGeneration{Expected: v.Generation, To: v.Generation + 1, MinEpoch: v.Epoch}
		})
		for _, n := range f.Nodes {
			f.api(n).runs(f.live)
		}
		require.Less(t, time.Since(began), tokenTTL, "no node waited for its token to expire")
	}
	owner, _, _ := f.settled()
	require.Equal(t, model.Live, f.conclude(owner, f.start(owner)).State)
}
