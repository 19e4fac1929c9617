// This file applies a batch of agent messages in one transaction, and replies to each.

package gateway

import (
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// inbound is an agent's message, together with the session on which it arrived.
type inbound struct {
	from    *session
	message wire.Message
}

// claim is a map key that pairs a lease with the agent that sent a message about it. An agent can send a message about
// a lease that it does not own. Including the sender keeps such a message from replacing or hiding the owner's message.
type claim struct{ by, lease string }

// transaction applies a batch of messages. Its statements take arrays, so their number does not depend on the number of
// messages or agents.
type transaction struct {
	ttl   time.Duration
	batch []inbound
	stale map[*session]map[string]bool // stalled leases, which are not extended
	alive map[claim]bool               // leases that a heartbeat of the agent has extended
	// granted holds the leases that may start. The key includes the connection, so that two processes with
	// the same agent ID cannot both start a lease.
	granted map[claim]bool
	settled map[claim]bool        // whether each completion or release was accepted
	linked  map[string]bool       // agents whose heartbeat came over their current connection
	freed   bool                  // a slot became free
	ended   map[model.Outcome]int // the number of attempts that this transaction completed

	// A completion message carries the end of the job's output. If smallLogs is true, a log that is short enough may be stored from that alone.
	smallLogs bool
	logged    map[claim]int64 // This map has the length of each job log that arrived complete in a completion message and was stored.
}

func newTransaction(batch []inbound, ttl time.Duration, now time.Time, still time.Duration) *transaction {
	w := &transaction{
		ttl: ttl, batch: batch, stale: map[*session]map[string]bool{}, alive: map[claim]bool{}, granted: map[claim]bool{},
		settled: map[claim]bool{}, linked: map[string]bool{}, ended: map[model.Outcome]int{}, logged: map[claim]int64{},
	}
	for _, s := range batch {
		if s.message.Beat != nil {
			w.stale[s.from] = s.from.progress.observe(s.message.Beat.Leases, now, still)
		}
	}
	return w
}

// queue adds the transaction's statements to b. They lock rows in a fixed order: leases, jobs, dispatches and
// then agents, each sorted by id. Other batches and the scheduler use the same order, which prevents deadlocks.
func (w *transaction) queue(b *pgx.Batch) {
	var named, accepted, refused leaseArrays
	for _, s := range w.batch {
		for _, id := range leasesOf(s.message) {
			named.add(id, s)
		}
		if a := s.message.Answer; a != nil && a.Verdict == wire.Accepted {
			accepted.add(a.Lease, s)
		} else if a != nil && a.Verdict == wire.Reread {
			refused.add(a.Lease, s)
		}
	}
	if len(named.ids) > 0 {
		b.Queue(lockLeasesSQL, named.ids, named.agents)
	}
	w.queueBeats(b)
	w.queueCompletions(b)
	w.queueReleases(b)
	if len(accepted.ids) > 0 { // Before an accepted job starts, bind its lease to the agent process that accepted it, and extend the lease by a full TTL.
		b.Queue(acceptSQL, accepted.ids, accepted.agents, accepted.links, w.ttl).Query(collectClaims(w.granted))
	}
	w.queueAgents(b)
	if len(refused.ids) > 0 {
		b.Queue(refusedSQL, refused.ids, refused.agents)
	}
}

// leaseArrays holds SQL array parameters for leases, with the agent and the link that sent each.
type leaseArrays struct {
	ids           []leaseID
	agents, links []string
}

func (l *leaseArrays) add(id string, s inbound) {
	l.ids, l.agents, l.links = append(l.ids, parseLease(id)), append(l.agents, s.from.agent), append(l.links, s.from.id)
}

func (w *transaction) queueBeats(b *pgx.Batch) {
	var of leaseArrays
	var bytes []int64
	var notes []string
	latest := map[claim]int{} // An agent's last heartbeat in the batch wins.
	for _, s := range w.batch {
		if s.message.Beat == nil {
			continue
		}
		for _, p := range s.message.Beat.Leases {
			if w.stale[s.from][p.Lease] {
				continue
			}
			c := claim{s.from.agent, p.Lease}
			i, again := latest[c]
			if !again {
				i = len(of.ids)
				latest[c] = i
				of.add(p.Lease, s)
				bytes, notes = append(bytes, 0), append(notes, "")
			}
			bytes[i], notes[i] = max(bytes[i], p.Bytes), store.Text(p.Note, wire.MaxNote)
		}
	}
	if len(of.ids) > 0 {
		b.Queue(beatSQL, of.ids, of.agents, bytes, notes, w.ttl).Query(collectClaims(w.alive))
	}
}

func (w *transaction) queueCompletions(b *pgx.Batch) {
	var of leaseArrays
	var outcomes, reasons []string
	var codes []*int
	var took, logs []int64
	var tails [][]byte
	var whole []bool
	completions := map[claim]*wire.Complete{}
	for _, s := range w.batch {
		c := s.message.Complete
		if c == nil {
			continue
		}
		by := claim{s.from.agent, c.Lease}
		if _, twice := completions[by]; twice {
			continue
		}
		completions[by] = c
		of.add(c.Lease, s)
		outcomes, reasons = append(outcomes, string(c.Outcome)), append(reasons, store.Text(c.Reason, wire.MaxReason))
		codes, took, logs = append(codes, c.ExitCode), append(took, c.Duration.Milliseconds()), append(logs, c.LogBytes)
		tails = append(tails, OrEmpty(c.Tail))
		whole = append(whole, w.smallLogs && c.WholeLog && c.LogBytes == int64(len(c.Tail)))
	}
	if len(of.ids) == 0 {
		return
	}
	b.Queue(completeSQL, of.ids, of.agents, outcomes, codes, took, tails, reasons, logs, whole).Query(func(rows pgx.Rows) error {
		for rows.Next() {
			var c claim
			var now, logged bool
			if err := rows.Scan(&c.by, &c.lease, &now, &logged); err != nil {
				return err
			}
			w.settled[c] = true
			if now {
				w.freed = true
				w.ended[completions[c].Outcome]++
			}
			if logged {
				w.logged[c] = completions[c].LogBytes
			}
		}
		return rows.Err()
	})
}

func (w *transaction) queueReleases(b *pgx.Batch) {
	var of leaseArrays
	var reasons []string
	for _, s := range w.batch {
		if r := s.message.Release; r != nil {
			of.add(r.Lease, s)
			reasons = append(reasons, store.Text(r.Reason, wire.MaxReason))
		}
	}
	if len(of.ids) == 0 {
		return
	}
	b.Queue(releaseSQL, of.ids, of.agents, reasons).Query(func(rows pgx.Rows) error {
		for rows.Next() {
			var c claim
			var ok bool
			if err := rows.Scan(&c.by, &c.lease, &ok); err != nil {
				return err
			}
			w.settled[c] = ok
			w.freed = w.freed || ok
		}
		return rows.Err()
	})
}

// queueAgents records when each agent was last seen. It also detects a heartbeat that came over an old connection, which the agent has since replaced.
func (w *transaction) queueAgents(b *pgx.Batch) {
	type heard struct{ beat, accepted, closing bool }
	of := map[*session]heard{}
	for _, s := range w.batch {
		h := of[s.from]
		switch m := s.message; {
		case m.Beat != nil:
			h.beat, h.closing = true, h.closing || m.Beat.Closing
		case m.Answer != nil && m.Answer.Verdict == wire.Accepted:
			h.accepted = true
		default:
			continue
		}
		of[s.from] = h
	}
	if len(of) == 0 {
		return
	}
	var agents, links []string
	var beats, accepted, closing []bool
	for s, h := range of {
		agents, links = append(agents, s.agent), append(links, s.id)
		beats, accepted, closing = append(beats, h.beat), append(accepted, h.accepted), append(closing, h.closing)
	}
	b.Queue(lastSeenSQL, agents, links, beats, accepted, closing).Query(collectSet(w.linked))
}

// reply sends the responses to the agents after the transaction has committed. It returns the sessions
// that are obsolete because their agent has a newer connection.
func (w *transaction) reply() (replaced []*session) {
	for _, s := range w.batch {
		if s.message.Answer != nil {
			s.from.sent.answered(s.message.Answer.Lease)
		}
		switch m := s.message; {
		case m.Answer != nil && m.Answer.Verdict == wire.Accepted:
			s.from.post(wire.Message{Start: &wire.Start{Lease: m.Answer.Lease, Granted: w.granted[claim{s.from.id, m.Answer.Lease}]}})
		case m.Complete != nil:
			c := claim{s.from.agent, m.Complete.Lease}
			s.from.post(wire.Message{Completed: &wire.Completed{Lease: c.lease, Accepted: w.settled[c], LogStored: w.logged[c] > 0}})
		case m.Release != nil:
			s.from.post(wire.Message{Completed: &wire.Completed{Lease: m.Release.Lease, Accepted: w.settled[claim{s.from.agent, m.Release.Lease}]}})
		case m.Beat != nil:
			pulse := &wire.Pulse{Seq: m.Beat.Seq}
			for _, p := range m.Beat.Leases {
				if w.alive[claim{s.from.agent, p.Lease}] {
					pulse.Alive = append(pulse.Alive, p.Lease)
				}
			}
			s.from.post(wire.Message{Pulse: pulse})
			if !w.linked[s.from.id] && !slices.Contains(replaced, s.from) {
				replaced = append(replaced, s.from)
			}
		}
	}
	return replaced
}

// collectSet adds the first column of every row to a set.
func collectSet(into map[string]bool) func(pgx.Rows) error {
	return func(rows pgx.Rows) error {
		for rows.Next() {
			var id string
			if err := rows.Scan(&id); err != nil {
				return err
			}
			into[id] = true
		}
		return rows.Err()
	}
}

// collectClaims returns a query callback that scans each row as a claim on a lease, and adds it to the set `into`.
func collectClaims(into map[claim]bool) func(pgx.Rows) error {
	return func(rows pgx.Rows) error {
		for rows.Next() {
			var c claim
			if err := rows.Scan(&c.by, &c.lease); err != nil {
				return err
			}
			into[c] = true
		}
		return rows.Err()
	}
}
