// This file isolates the leader from the other daemons but not from PostgreSQL, which must reject its stale writes.

package scenario

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// stopsWithin is the time within which an isolated leader must stop its roles. It equals cluster.ConfirmationBound.
const stopsWithin = 500 * time.Millisecond

// stopBound returns how long daemon n may take to stop its roles. That is normally stopsWithin, but 2
// seconds if earlier faults have made the cluster lengthen its timeouts.
func stopBound(t testing.TB, n *fleet.Node) time.Duration {
	s, err := n.Status(bounded(t))
	require.NoError(t, err)
	if slices.ContainsFunc(s.Findings, func(f health.Finding) bool { return f.Code == health.CodePatient }) {
		return 2 * time.Second
	}
	return stopsWithin
}

// IsolateOwner partitions the leader from the other daemons under load. The leader owns the role, and can still reach PostgreSQL.
// It must stop the role by itself, and another daemon must take the role over. A late write with the old epoch, sent through the
// isolated daemon's PostgreSQL proxy, must be refused as FENCED. After the partition heals, the old leader must be a Raft follower.
func IsolateOwner(t testing.TB, w *World) {
	w.moreLeases(t, 20)
	dropped := w.dropped(t)
	b := w.injectFault(t, w.leadingOwner(t),
		func(n *fleet.Node) { require.NoError(t, w.Partition(n.Name, false)) },
		func(n *fleet.Node) { require.NoError(t, w.Heal(n.Name)) })
	owner, before := b.owner, b.epoch
	within(t, stopBound(t, owner), b.at, b.ended.Mono, "isolated "+owner.Name+" stopped")
	successor, after := w.owner(t, before)
	require.NotEqual(t, owner.Name, successor.Name)
	require.Greater(t, w.dropped(t), dropped, "nothing was cut")
	lateWriteIsFenced(t, owner, before)
	w.moreLeases(t, 10)

	require.NoError(t, w.Heal(owner.Name))
	s := w.waitAllHealthy(t, owner)
	require.NotEqual(t, owner.ID, s.Leader.Node, "the isolated daemon is still the leader")
	t.Logf("epoch %d of %s -> %d of %s", before, owner.Name, after, successor.Name)
}

// IsolateOwnerBy is like IsolateOwner, but the parameter "how" selects the method that cuts the
// network. Each daemon must be running in its own network namespace.
func IsolateOwnerBy(t testing.TB, w *World, how fleet.Cutting) {
	require.True(t, w.CutBy(how), "the daemons have no networks of their own")
	defer w.CutBy(fleet.Drop)
	IsolateOwner(t, w)
}

// dropped counts the packets that partitions have dropped.
func (w *World) dropped(t testing.TB) uint64 {
	t.Helper()
	n, err := w.Dropped()
	require.NoError(t, err)
	return n
}

// lateWriteIsFenced sends a write with the old owner's epoch, as a delayed batch would, and asserts that PostgreSQL refuses it.
func lateWriteIsFenced(t testing.TB, owner *fleet.Node, epoch fsm.Epoch) {
	t.Helper()
	ctx := bounded(t)
	conn, err := pgx.Connect(ctx, owner.DSN("forgeyard_app"))
	require.NoError(t, err, "the isolated daemon must still reach PostgreSQL")
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
	var generation int64
	require.NoError(t, conn.QueryRow(ctx, `SELECT generation FROM coordination.fence WHERE role = $1`, int16(role)).Scan(&generation))
	b := &pgx.Batch{}
	b.Queue(`SELECT coordination.fence($1, $2, $3)`, int16(role), generation, int64(epoch))
	b.Queue(`UPDATE forge.jobs SET attempt = attempt + 1`)
	var refused *pgconn.PgError
	require.ErrorAs(t, conn.SendBatch(ctx, b).Close(), &refused)
	require.Equal(t, "FY001", refused.Code, refused.Message)
}
