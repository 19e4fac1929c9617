// This file builds histories from daemons' traces, agents' journals and PostgreSQL rows.

package linear

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/runner"
)

// Raises returns a Raise operation for each attempt by a role's owner to write its epoch to the fence. It reads the trace events of all processes,
// in any order. An operation starts at a Grant event and ends at the matching Fenced event. If that event is missing, the outcome is unknown.
func Raises(events []trace.Event) []Grant {
	type key struct {
		role  fsm.Role
		epoch fsm.Epoch
		owner string
	}
	at := map[key]int{}
	var history []Grant
	for _, e := range events {
		k := key{e.Role, e.Epoch, Process(e.Node, e.Incarnation)}
		i, known := at[k]
		switch {
		case e.Kind == trace.Grant:
			at[k] = len(history)
			history = append(history, Grant{
				Interval: Interval{e.Mono, Open}, Kind: Raise, Role: e.Role, Generation: e.Generation, Epoch: e.Epoch, Owner: k.owner, Outcome: Unknown,
			})
		case e.Kind == trace.Fenced && known:
			history[i].Return, history[i].Outcome = e.Mono, Done
		}
	}
	return history
}

// Journals converts the agents' journals into a history of lease operations. Each operation has a time interval within which it took
// effect. A lease was acquired between the job's dispatch and its start. If done(lease) is true, the database shows the lease as
// completed, which happened between the job's exit and the daemon's acknowledgement. Otherwise the lease expired at some later time.
func Journals(journals map[string][]runner.Entry, done func(lease string) bool) []Lease {
	var history []Lease
	for agent, entries := range journals {
		ordered := map[string]int64{} // when each lease's job offer was first accepted
		last := map[string]int{}      // for each lease, the index in "history" of its final operation
		for _, e := range entries {
			op := Lease{Job: e.Job, Holder: agent, Attempt: e.Attempt}
			switch e.What {
			case runner.EntryDispatch:
				if _, again := ordered[e.Lease]; !again {
					ordered[e.Lease] = e.Mono
				}
			case runner.EntryStart:
				took := op
				took.Kind, took.Interval = Take, Interval{ordered[e.Lease], e.Mono}
				op.Kind, op.Interval, op.Outcome = Expire, Interval{e.Mono, Open}, Unknown
				if done(e.Lease) {
					op.Kind, op.Outcome = Complete, Done
				}
				last[e.Lease] = len(history) + 1
				history = append(history, took, op)
			case runner.EntryFinish:
				if i, started := last[e.Lease]; started && history[i].Kind == Complete {
					history[i].Call = e.Mono
				}
			case runner.EntryClose:
				if i, started := last[e.Lease]; started && history[i].Kind == Complete {
					history[i].Return = e.Mono
				}
			}
		}
	}
	return history
}

// Recorded reads the role grants and job leases that the SQL triggers of testkit/history logged. Each row got its sequence number
// while its writer held a lock. The rows of one role or job are therefore in commit order, and their operations never overlap. A
// write to a job or dispatch row is treated as a read of who owns the role. Consecutive writes by the same owner become one read.
func Recorded(ctx context.Context, conn *pgx.Conn) (grants []Grant, leases []Lease, err error) {
	rows, err := conn.Query(ctx, `SELECT seq, kind, coalesce(substr(role, 6), '0')::int, generation, coalesce(epoch, 0), coalesce(node || '/' || inc, ''),
 coalesce(subject, ''), coalesce(attempt, 0), coalesce(state, '') FROM public.hist WHERE kind IN ('acquire', 'write', 'complete') ORDER BY seq`)
	if err != nil {
		return nil, nil, fmt.Errorf("read the history: %w", err)
	}
	var seq, generation, epoch int64
	var kind, owner, job, state string
	var role, attempt int
	last := map[fsm.Role]Grant{}
	_, err = pgx.ForEachRow(rows, []any{&seq, &kind, &role, &generation, &epoch, &owner, &job, &attempt, &state}, func() error {
		at := Interval{2 * seq, 2*seq + 1}
		grant := Grant{Interval: at, Kind: Observe, Role: fsm.Role(role), Owner: owner, Generation: fsm.Generation(generation), Epoch: fsm.Epoch(epoch)}
		lease := Lease{Interval: at, Kind: Expire, Job: job, Attempt: attempt}
		switch {
		case kind == "acquire":
			grant.Kind = Raise
			grants = append(grants, grant)
			last[grant.Role] = grant
			return nil
		case kind == "complete":
			lease.Kind = Complete
			leases = append(leases, lease)
			return nil
		case state == "active":
			lease.Kind = Take
			leases = append(leases, lease)
		case state == "expired":
			leases = append(leases, lease)
		}
		if before, seen := last[grant.Role]; !seen || !same(before, grant) {
			grants = append(grants, grant)
			last[grant.Role] = grant
		}
		return nil
	})
	if err != nil {
		return nil, nil, fmt.Errorf("read the history: %w", err)
	}
	return grants, leases, nil
}

// same reports whether two operations differ in their time only.
func same(a, b Grant) bool {
	a.Interval = b.Interval
	return a == b
}
