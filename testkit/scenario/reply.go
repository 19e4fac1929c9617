// This file drops the reply to a COMMIT, so that the caller does not learn that its transaction succeeded.

package scenario

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// These substrings identify the SQL statements whose replies the scenarios drop.
const (
	leaseStatement    = "INSERT INTO forge.leases"
	completeStatement = "UPDATE forge.leases l SET state = 'done'"
	submitStatement   = "INSERT INTO forge.runs"
)

// LoseLeaseReply drops PostgreSQL's reply to a transaction that grants leases, under load. If tail is true, it
// drops only the reply's final message. The role's owner cannot know the outcome, so it must give up its epoch, and
// the role must continue under a higher one. The committed leases must be neither granted again nor started twice.
func LoseLeaseReply(t testing.TB, w *World, tail bool) {
	for range tries {
		if w.loseLeaseReply(t, tail) {
			return
		}
	}
	require.FailNow(t, "nothing was committed before a reply was lost")
}

// loseLeaseReply drops the reply to one of the scheduler's batches, and reports whether that batch
// granted leases. A batch grants none if all its planned assignments were outdated.
func (w *World) loseLeaseReply(t testing.TB, tail bool) bool {
	t.Helper()
	w.moreLeases(t, 20)
	var since time.Time
	w.database(t, func(ctx context.Context, c *pgx.Conn) {
		require.NoError(t, c.QueryRow(ctx, `SELECT coordination.clock()`).Scan(&since))
	})
	owner, ended := w.loseOwnersReply(t, tail)
	epoch := ended.Epoch
	_, after := w.owner(t, epoch)
	step(t, owner, epoch, trace.Spent)

	var made int
	eventually(t, "the leases of the lost reply end", func() bool {
		made = w.count(t, `SELECT count(*) FROM forge.leases WHERE epoch = $1 AND leased_at >= $2`, int64(epoch), since)
		return w.count(t, `SELECT count(*) FROM forge.leases WHERE epoch = $1 AND leased_at >= $2 AND state = 'active'`, int64(epoch), since) == 0
	})
	require.Zero(t, w.count(t, `SELECT count(*) FROM forge.leases WHERE epoch = $1 AND leased_at >= $2 AND outcome IS DISTINCT FROM 'succeeded'`, int64(epoch), since),
		"a lease was not used after the reply to its commit was lost")
	w.moreLeases(t, 10)
	t.Logf("the reply of a batch of %s was lost (tail only: %t): epoch %d (%s) -> %d; %d leases of it ended well", owner.Name, tail, epoch, ended.Detail, after, made)
	return made > 0
}

// loseOwnersReply drops one reply from PostgreSQL to the daemon that owns the scheduler role. It retries until the daemon's
// database proxy has actually dropped one. It returns the daemon, and the trace event that shows the revocation of its epoch.
func (w *World) loseOwnersReply(t testing.TB, tail bool) (*fleet.Node, trace.Event) {
	t.Helper()
	for range tries {
		owner, epoch := w.owner(t, 0)
		before := owner.Proxy().LostReplies()
		owner.Proxy().LoseReply(fleet.Loss{SQL: leaseStatement, Tail: tail})
		ended := step(t, owner, epoch, trace.Inactive)
		owner.Proxy().KeepReplies()
		if owner.Proxy().LostReplies() > before {
			return owner, ended
		}
		t.Logf("void: epoch %d of %s ended (%s) before a reply was lost", epoch, owner.Name, ended.Detail)
	}
	require.FailNow(t, "no reply could be lost")
	return nil, trace.Event{}
}

// LoseCompletionReply drops PostgreSQL's reply to a transaction that records finished jobs. The agents
// must resend their results successfully, and each job must run exactly once.
func LoseCompletionReply(t testing.TB, w *World) {
	w.moreLeases(t, 10)
	const jobs = 8
	n, before := w.loseReply(t, completeStatement)
	run := w.submitSpec(t, fleet.ShellRun("completed", jobs, "true"))
	w.waitReplyLost(t, n, before)
	for _, j := range w.ended(t, run, model.RunSucceeded).Jobs {
		require.Equal(t, 1, j.Attempt, "%s was repeated", j.Name)
		require.Equal(t, map[int]int{1: 1}, w.starts(t, j.ID))
	}
	t.Logf("a reply to completions of %s was lost", n.Name)
}

// loseReply picks a daemon to which agents are connected. It makes that daemon's PostgreSQL proxy drop the reply to the given SQL statement.
func (w *World) loseReply(t testing.TB, sql string) (*fleet.Node, uint64) {
	t.Helper()
	var found *fleet.Node
	eventually(t, "a daemon holds agents", func() bool {
		for _, n := range w.Nodes() {
			if w.count(t, `SELECT count(*) FROM forge.agents WHERE node = $1`, n.ID.String()) > 0 {
				found = n
				return true
			}
		}
		return false
	})
	before := found.Proxy().LostReplies()
	found.Proxy().LoseReply(fleet.Loss{SQL: sql})
	return found, before
}

// waitReplyLost waits until the daemon's PostgreSQL proxy has dropped a reply. It keeps submitting jobs, so that there are replies to drop.
func (w *World) waitReplyLost(t testing.TB, n *fleet.Node, before uint64) {
	t.Helper()
	// Submit short jobs for all agents, because some may have reconnected to other daemons. Those that still use this daemon cause the replies.
	for i := 0; ; i++ {
		if n.Proxy().LostReplies() > before {
			return
		}
		require.NoError(t, bounded(t).Err())
		w.ended(t, w.submitSpec(t, fleet.ShellRun(fmt.Sprint("more-", i), 8, "true")), model.RunSucceeded)
	}
}

// LoseSubmissionReply drops the reply to a submission. The client retries through another daemon with the same
// idempotency key, and exactly one run must result. No other client may submit runs during this scenario.
func LoseSubmissionReply(t testing.TB, w *World) {
	nodes, key := w.Nodes(), fmt.Sprintf("lost-%d", now())
	runs := func() int { return w.count(t, `SELECT count(*) FROM forge.runs WHERE idempotency_key = $1`, key) }
	// First wait until every daemon accepts a run. After a PostgreSQL outage, a daemon refuses submissions for up to 2 s, until it has counted the queue again.
	for i := range nodes {
		w.ended(t, w.Accepted(t, i, fleet.ShellRun("before", 1, "true")).ID, model.RunSucceeded)
	}
	before := nodes[0].Proxy().LostReplies()
	nodes[0].Proxy().LoseReply(fleet.Loss{SQL: submitStatement})
	spec := model.RunSpec{Name: key, Jobs: []model.JobSpec{shell("only", "true")}}
	status, told := w.post(t, nodes[0], key, spec)
	require.Equal(t, before+1, nodes[0].Proxy().LostReplies(), "no reply was lost; status %d", status)
	require.Equal(t, 1, runs(), "the submission was not committed")
	again, run := w.post(t, nodes[1], key, spec)
	require.Less(t, again, 300, "the client cannot find out")
	if status < 300 {
		require.Equal(t, told, run, "a daemon that read the truth read another one")
	}
	require.Equal(t, 1, runs(), "the submission was done twice")
	w.ended(t, run, model.RunSucceeded)
	t.Logf("a submission's reply was lost: status %d, and %d when it was sent again", status, again)
}

// post submits a run with an idempotency key through one daemon. It returns the HTTP status and the run.
func (w *World) post(t testing.TB, n *fleet.Node, key string, spec model.RunSpec) (status int, run string) {
	t.Helper()
	body, err := json.Marshal(spec)
	require.NoError(t, err)
	req, err := http.NewRequestWithContext(bounded(t), http.MethodPost, n.Endpoint()+"/v1/runs", bytes.NewReader(body))
	require.NoError(t, err)
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set(runner.IdempotencyHeader, key)
	resp, err := http.DefaultClient.Do(req)
	require.NoError(t, err)
	defer resp.Body.Close()
	var got model.Run
	if resp.StatusCode < 300 {
		require.NoError(t, json.NewDecoder(resp.Body).Decode(&got))
	}
	return resp.StatusCode, got.ID
}
