// This file tests a database transaction that handles messages about the same lease from two agents, only one of which holds the lease.

package runner_test

import (
	"hash/fnv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// Two agents send a message about the same lease. Whichever comes first, the lease's owner gets its
// usual reply, and the other agent is answered as if the lease did not exist.
func TestAgentCannotAffectAnotherAgentsLeaseInTheSameTransaction(t *testing.T) {
	t.Parallel()
	p := newPlane(t)
	d := p.daemon("d1")
	owner, other := p.speak("owner", "d1"), p.speak(neighbour("owner"), "d1")
	for name, kind := range map[string]struct {
		message func(lease string) runner.Message
		taken   func(s *scriptedAgent, lease string) bool // reports whether the daemon accepted the message
	}{
		"acceptance": {
			func(l string) runner.Message {
				return runner.Message{Answer: &runner.Answer{Lease: l, Verdict: runner.Accepted}}
			},
			func(s *scriptedAgent, _ string) bool {
				return await(s, func(m runner.Message) *runner.Start { return m.Start }).Granted
			},
		},
		"heartbeat": {
			func(l string) runner.Message {
				return runner.Message{Beat: &runner.Beat{Seq: 1, Leases: []wire.Progress{{Lease: l, Bytes: 5}}}}
			},
			func(s *scriptedAgent, l string) bool {
				alive := await(s, func(m runner.Message) *wire.Pulse { return m.Pulse }).Alive
				return len(alive) == 1 && alive[0] == l
			},
		},
		"completion": {
			func(l string) runner.Message {
				return runner.Message{Complete: &runner.Complete{Lease: l, Outcome: model.Succeeded}}
			},
			completed,
		},
		"release": {
			func(l string) runner.Message {
				return runner.Message{Release: &wire.Release{Lease: l, Reason: "because"}}
			},
			completed,
		},
	} {
		for order, first := range map[string]*scriptedAgent{"owner first": owner, "other first": other} {
			t.Run(name+", "+order, func(t *testing.T) {
				second := owner
				if first == owner {
					second = other
				}
				lease, held := p.lease("owner", nil), p.lease("owner", nil)
				tx, err := p.super.Begin(t.Context())
				require.NoError(t, err)
				_, err = tx.Exec(t.Context(), `SELECT FROM forge.leases WHERE id = $1::text::uuid FOR UPDATE`, held)
				require.NoError(t, err)
				owner.say(runner.Message{Release: &wire.Release{Lease: held}})
				p.waits()
				first.say(kind.message(lease))
				require.Eventually(t, func() bool { return d.Queued() == 1 }, soon, time.Millisecond)
				second.say(kind.message(lease))
				require.Eventually(t, func() bool { return d.Queued() == 2 }, soon, time.Millisecond)
				require.NoError(t, tx.Commit(t.Context()))
				require.True(t, completed(owner, held))
				require.True(t, kind.taken(owner, lease), "the owner's")
				require.False(t, kind.taken(other, lease), "the other's")
			})
		}
	}
}

func completed(s *scriptedAgent, lease string) bool {
	return await(s, func(m runner.Message) *runner.Completed {
		if m.Completed == nil || m.Completed.Lease != lease {
			return nil
		}
		return m.Completed
	}).Accepted
}

// waits blocks until some database session is waiting for a lock that the test holds.
func (p *plane) waits() {
	p.Helper()
	require.Eventually(p, func() bool {
		return one[bool](p, `SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY(pg_blocking_pids(pid)))`)
	}, soon, time.Millisecond)
}

// neighbour returns another agent ID that maps to the same batch worker.
func neighbour(of string) string {
	worker := func(agent string) uint32 {
		h := fnv.New32a()
		_, _ = h.Write([]byte(agent)) // Writing to a hash never fails.
		return h.Sum32() % 2
	}
	other := "a"
	for worker(other) != worker(of) {
		other += "a"
	}
	return other
}
