// This file tests a member that has lost its data, and a joining node that has lost its token.

package bubble

import (
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// A voter that restarts on an empty disk has lost its votes and the entries that it acknowledged. It must exit with an
// explanation, while the other members continue.
func TestVoterWithAnEmptyDiskExitsInsteadOfRejoining(t *testing.T) {
	sample.Long(t)
	db := pgtest.New(t)
	synctest.Test(t, func(t *testing.T) {
		f := New(t, db, 3, 21)
		leader := f.leader()
		gone := f.except(leader)[0]
		gone.Kill()
		require.NoError(t, gone.wait())
		require.NoError(t, os.RemoveAll(gone.dir))

		require.NoError(t, gone.Start(daemon.Start{}))
		emptied, begun, reason := gone.Coordination(), time.Now(), ""
		f.Await("the emptied member ends or takes part", func() bool {
			reason = gone.Ended()
			return reason != "" || emptied.View().Initialised()
		})
		require.False(t, emptied.View().Initialised(), "it took part %s after its start", time.Since(begun))
		require.True(t, strings.Contains(reason, "FY-JOIN-004"), reason)
		f.ActiveAbove(role, 0, f.except(gone)...)
	})
}

// A new node is killed after the cluster has admitted it, but before it gets its first Raft log entry.
// It must still join when it is restarted without the join token.
func TestAdmittedNodeJoinsAfterARestartWithoutItsToken(t *testing.T) {
	db := pgtest.New(t)
	synctest.Test(t, func(t *testing.T) {
		f := New(t, db, 1, 22)
		first := f.Nodes[0]
		n := f.newNode(1, "node-b")
		stranger := f.stranger(n.ID, n.cluster.String(), n.id)
		f.Nodes = append(f.Nodes, n)
		var added model.Added
		first.Call(http.MethodPost, "/v1/cluster/add", model.AddRequest{Node: n.ID, Name: n.Name}, &added)
		require.NoError(t, stranger.Redeem(t.Context(), membership.Token(added.Token)))

		require.NoError(t, n.Start(daemon.Start{}))
		first.Await("the joiner is active", func(s healthStatus) bool {
			i := slices.IndexFunc(s.Members, func(m health.MemberRow) bool { return m.Node == n.ID })
			return i >= 0 && s.Members[i].State == fsm.Active
		})
	})
}
