// These tests interleave the SQL statements of two operations in every possible order: a fenced write by a role's old owner, and the
// takeover by its new owner. They also check that the same method catches three plausible but wrong implementations of the fence.

package store

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/pgtest"
)

// variant holds the SQL for one of the fence implementations that the test compares.
type variant struct {
	begin string // the statement that begins the writer's transaction
	fence string // the statement that checks the fence
}

var shipped = variant{begin: "BEGIN", fence: "SELECT coordination.fence(1::smallint, 1, 5)"}

// checked returns the body of a deliberately wrong fence function, which reads the epoch with the given SQL.
func checked(read string) string {
	return "DO $$ BEGIN " + read + " IF NOT FOUND THEN RAISE EXCEPTION 'fenced' USING ERRCODE = 'FY001'; END IF; END $$"
}

var mutants = map[string]variant{
	"plain read":      {"BEGIN", checked("PERFORM FROM coordination.fence WHERE role = 1 AND generation = 1 AND epoch = 5;")},
	"for key share":   {"BEGIN", checked("PERFORM FROM coordination.fence WHERE role = 1 AND generation = 1 AND epoch = 5 FOR KEY SHARE;")},
	"repeatable read": {"BEGIN ISOLATION LEVEL REPEATABLE READ", checked("PERFORM pg_advisory_xact_lock_shared(1180237825, 1); PERFORM FROM coordination.fence WHERE role = 1 AND generation = 1 AND epoch = 5;")},
}

func TestFenceRejectsStaleWritersInEveryInterleaving(t *testing.T) {
	t.Parallel()
	require.Empty(t, explore(t, shipped))
}

func TestWrongFenceImplementationsAreDetected(t *testing.T) {
	for name, v := range mutants {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			found := explore(t, v)
			require.NotEmpty(t, found, "the exploration did not notice a fence that does not hold")
			t.Logf("caught in %d of 70 interleavings, first in %s", len(found), found[0])
		})
	}
}

// explore runs all 70 interleavings of two sessions with four SQL statements each: a role's old owner writes
// under epoch 5, while its successor takes over under epoch 6. It returns the interleavings that break
// fencing. In those, the old owner's row came after the successor's, or was committed after the takeover.
func explore(t *testing.T, v variant) (violated []string) {
	t.Helper()
	db := newDatabase(t)
	s := open(t, db)
	super := session(t, db.Super)
	writer := []string{v.begin, v.fence, "INSERT INTO work (epoch, note) VALUES (5, 'old')", "COMMIT"}
	successor := []string{
		"BEGIN", "SELECT coordination.raise_fence(1::smallint, 1, 6, 'b', 'b-1')", "COMMIT",
		"DO $$ BEGIN PERFORM coordination.fence(1::smallint, 1, 6); INSERT INTO work (epoch, note) VALUES (6, 'new'); END $$",
	}
	old, next := newActor(t, db, super, writer), newActor(t, db, super, successor)
	defer old.close()
	defer next.close()
	for mask := range 1 << (len(writer) + len(successor)) {
		order, ok := merge(uint(mask), len(writer), len(successor))
		if !ok {
			continue
		}
		_, err := super.Exec(t.Context(), "DELETE FROM work; DELETE FROM coordination.fence")
		require.NoError(t, err)
		require.NoError(t, s.raise(t.Context(), at(5, "a")))
		old.reset(t)
		next.reset(t)
		for _, r := range order {
			map[rune]*actor{'w': old, 's': next}[r].step(t)
		}
		for !old.finished() || !next.finished() {
			old.drain(t)
			next.drain(t)
		}
		require.NoError(t, next.failed, "the takeover must succeed in %s", order)
		var late bool
		require.NoError(t, super.QueryRow(t.Context(), "SELECT coalesce(max(seq) FILTER (WHERE epoch = 5) > min(seq) FILTER (WHERE epoch = 6), false) FROM work").Scan(&late))
		if late || old.failed == nil && old.ended[3].After(next.ended[2]) {
			violated = append(violated, order)
		}
	}
	return violated
}

// merge converts a bit mask to an order of steps, such as "wsw". Each 0 bit is a step of the old writer ("w"), and each
// 1 bit is a step of its successor ("s"). It returns false unless the numbers of steps equal "writers" and "successors".
func merge(mask uint, writers, successors int) (string, bool) {
	var b strings.Builder
	for i := range writers + successors {
		b.WriteByte("ws"[mask>>i&1])
	}
	return b.String(), strings.Count(b.String(), "s") == successors
}

// actor runs statements in order on its own session. A statement that waits for a lock stays in flight while the other
// actor continues.
type actor struct {
	dsn      string
	conn     *pgx.Conn
	observer *pgx.Conn // a second session, used to check whether conn is blocked on a lock
	steps    []string
	due      int // how many of its steps the test has allowed this session to run so far
	begun    int
	ended    []time.Time
	inFlight chan error
	failed   error
}

func newActor(t *testing.T, db *pgtest.Database, observer *pgx.Conn, steps []string) *actor {
	t.Helper()
	return &actor{dsn: db.Owner, observer: observer, steps: steps}
}

// reset prepares this simulated database client for the next interleaving of statements. It leaves the client connected and outside any transaction.
func (a *actor) reset(t *testing.T) {
	t.Helper()
	a.due, a.begun, a.ended, a.failed = 0, 0, nil, nil
	if a.conn != nil {
		if _, err := a.conn.Exec(t.Context(), "ROLLBACK"); err == nil {
			return
		}
		a.close() // Close the connection, because the role's new owner has terminated its session.
	}
	var err error
	a.conn, err = pgx.Connect(t.Context(), a.dsn)
	require.NoError(t, err)
}

func (a *actor) close() {
	_ = a.conn.Close(context.Background()) // The error is ignored, because the role's new owner may have terminated the session.
}

func (a *actor) finished() bool {
	return a.inFlight == nil && (a.failed != nil || a.begun == len(a.steps))
}

// step queues the actor's next SQL statement, and runs its queued statements until one blocks.
func (a *actor) step(t *testing.T) {
	a.due++
	a.drain(t)
}

func (a *actor) drain(t *testing.T) {
	t.Helper()
	for a.failed == nil && (a.inFlight != nil || a.begun < a.due) {
		if a.inFlight == nil {
			a.inFlight = make(chan error, 1)
			go func(sql string, done chan<- error) {
				_, err := a.conn.Exec(context.Background(), sql, pgx.QueryExecModeSimpleProtocol)
				done <- err
			}(a.steps[a.begun], a.inFlight)
			a.begun++
		}
		if !a.settle(t) {
			return
		}
	}
}

// settle waits until the statement in flight has finished or is blocked on a lock, and reports whether it has finished.
func (a *actor) settle(t *testing.T) bool {
	t.Helper()
	for {
		select {
		case err := <-a.inFlight:
			a.inFlight = nil
			a.failed = err
			a.ended = append(a.ended, time.Now())
			return true
		case <-time.After(2 * time.Millisecond):
		}
		var waits bool
		err := a.observer.QueryRow(t.Context(), "SELECT coalesce(wait_event_type = 'Lock', false) FROM pg_stat_activity WHERE pid = $1", a.conn.PgConn().PID()).Scan(&waits)
		if !errors.Is(err, pgx.ErrNoRows) { // If there is no row, the session was terminated, and its statement will fail shortly.
			require.NoError(t, err)
		}
		if waits {
			return false
		}
	}
}

func TestAllInterleavingsAreGenerated(t *testing.T) {
	seen := map[string]bool{}
	for mask := range 1 << 8 {
		if order, ok := merge(uint(mask), 4, 4); ok {
			seen[order] = true
		}
	}
	require.Len(t, seen, 70, "eight over four")
}
