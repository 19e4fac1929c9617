// Package early lets a voter campaign before its election timeout when the leader's process has certainly died.
//
// The port of a killed process refuses datagrams immediately. However, a new firewall rule or a restarting port can
// also cause a refusal, and that must not depose a healthy leader. No single signal or voter therefore decides.
//
// The decision rule is in decide.go, as pure functions. [Watch] collects its inputs.
package early

import (
	"bytes"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
)

// These are the time limits of the rule that decides whether the leader has died.
const (
	// Silence is how long a voter waits after the leader's last append before it suspects that the leader has
	// died. The leader sends heartbeats at least every fifth of the heartbeat timeout.
	Silence = 120 * time.Millisecond
	// AskAfter is how long a voter waits after the leader's last append before it probes the leader's port, and treats a refusal as
	// evidence. It is shorter than Silence, so that the probe goes out before QUIC's retransmissions exhaust the kernel's ICMP rate limit
	// (see refusalLife). An idle leader appends every 50 to 100 ms, so a voter with no TCP connection to it probes a few times a second.
	AskAfter = 75 * time.Millisecond
	// EchoAge is how recently the leader must have answered a probe for a refused probe to count. Without a
	// recent answer on the same socket, a refusal does not prove that the process has died.
	EchoAge = 2 * time.Second
	// Rest is the minimum time between two early campaigns, in any term.
	Rest = 10 * time.Second
	// refusalLife is how long a refused probe (ICMP port unreachable) counts as evidence that a silent leader has
	// died. The refusal is remembered because the next probe may get no answer: the kernel sends each host a burst of
	// six refusals, and then one per second. QUIC's retransmissions can use up that burst within the Silence period.
	refusalLife = time.Second
	// inFlight is how long a buffered append may still arrive after the TCP connection to the
	// leader has closed. A later append proves that the leader is alive.
	inFlight = 10 * time.Millisecond
)

// Standing is a snapshot of a node's Raft state.
type Standing struct {
	Follows     bool // whether the node is a follower and is able to lead
	Term        uint64
	Leader      fsm.NodeID        // zero if no leader is known
	Incarnation fsm.IncarnationID // the leader's process, according to the committed view
	Voters      []fsm.NodeID
	Appended    time.Time // when the leader's newest append arrived, or zero if none has
	Position    Position  // the end of this node's log
}

// Position is the term and index of a log's last entry.
type Position struct {
	Term  uint64 `cbor:"1,keyasint"`
	Index uint64 `cbor:"2,keyasint"`
}

// better reports whether the given node, whose log ends at p, is a better candidate than
// the other node, whose log ends at q. The lower id breaks a tie.
func (p Position) better(q Position, node, other fsm.NodeID) bool {
	switch {
	case p.Term != q.Term:
		return p.Term > q.Term
	case p.Index != q.Index:
		return p.Index > q.Index
	}
	return bytes.Compare(node[:], other[:]) < 0
}

// Sight is the result of probing the leader's port from one socket.
type Sight struct {
	Echoed  time.Time         // send time of the newest probe that the leader answered
	EchoOf  fsm.IncarnationID // the leader process that answered the probe sent at Echoed
	Refused time.Time         // send time of the newest refused probe; cleared when a later probe is answered

	Closed   time.Time         // when the leader closed the TCP connection; cleared when a later probe is answered
	ClosedBy fsm.IncarnationID // the leader process that closed the TCP connection
}

// closedFor reports whether the TCP connection to the leader's process has closed, and nothing has arrived from that process since.
func (e Sight) closedFor(s Standing) bool {
	return !e.Closed.IsZero() && e.ClosedBy == s.Incarnation && s.Appended.Sub(e.Closed) <= inFlight
}

// Case identifies a suspected leader: its term, node and process.
type Case struct {
	Term        uint64            `cbor:"1,keyasint"`
	Leader      fsm.NodeID        `cbor:"2,keyasint"`
	Incarnation fsm.IncarnationID `cbor:"3,keyasint"`
}

func (s Standing) about() Case {
	return Case{Term: s.Term, Leader: s.Leader, Incarnation: s.Incarnation}
}

// Testimony is a voter's answer to whether it also believes that the leader has died, together with its own log position.
type Testimony struct {
	Case Case `cbor:"1,keyasint"`
	// Gone is true if this voter also believes that the leader is dead: its probe was refused too, and no append has arrived since.
	Gone     bool     `cbor:"2,keyasint"`
	Position Position `cbor:"3,keyasint"`
}

// Finding is the result of checking whether the leader has died and whether this node should start an early election.
type Finding string

// These are the possible results, in the order in which their conditions are checked.
const (
	NotFollowing Finding = "this node follows no leader"
	NoVote       Finding = "this node has no vote"
	Appending    Finding = "the leader appends"
	NotRefused   Finding = "the leader's port does not refuse"
	NoEcho       Finding = "this process of the leader has not echoed here in the last seconds"
	Resting      Finding = "there was an early election a moment ago"
	Gone         Finding = "the leader is gone" // the leader appears dead to this voter; the other voters have not been asked yet
	Minority     Finding = "no majority sees it"
	Behind       Finding = "another voter is to campaign"
	Campaign     Finding = "a majority sees it"
)

// assess decides from this node's own observations whether the leader has died.
func assess(self fsm.NodeID, s Standing, sight Sight, rest Rested, now time.Time) Finding {
	// There is no need to wait for the silence timeout if the TCP connection to the leader has closed, and
	// the leader's port has since refused a probe.
	closed := sight.closedFor(s) && sight.Refused.After(sight.Closed) && sight.Refused.After(s.Appended)
	switch {
	case !s.Follows || s.Leader.IsZero() || s.Leader == self:
		return NotFollowing
	case !slices.Contains(s.Voters, self):
		return NoVote
	case s.Appended.IsZero() || !closed && now.Sub(s.Appended) <= Silence:
		return Appending
	case sight.Refused.IsZero() || !closed && sight.Refused.Sub(s.Appended) <= AskAfter ||
		now.Sub(sight.Refused) > refusalLife || sight.Echoed.After(sight.Refused):
		return NotRefused
	case sight.EchoOf != s.Incarnation || s.Incarnation.IsZero() || sight.Refused.Sub(sight.Echoed) > EchoAge:
		return NoEcho
	case rest.forbids(s.about(), now):
		return Resting
	}
	return Gone
}

// decide determines whether this node should start an election, based on what all voters report about
// the leader. All votes must be replies to this node's latest request.
func decide(self fsm.NodeID, s Standing, sight Sight, votes map[fsm.NodeID]Testimony, rest Rested, now time.Time) Finding {
	if own := assess(self, s, sight, rest, now); own != Gone {
		return own
	}
	if rest.campaigned(now) {
		return Resting
	}
	agree, first := 1, true
	for _, v := range s.Voters {
		t, ok := votes[v]
		if v == self || v == s.Leader || !ok || !t.Gone || t.Case != s.about() {
			continue
		}
		agree++
		first = first && s.Position.better(t.Position, self, v)
	}
	switch {
	case agree < len(s.Voters)/2+1:
		return Minority
	case !first:
		return Behind
	}
	return Campaign
}

// Rested records the last early election in which this node campaigned or voted.
type Rested struct {
	Campaigned time.Time // when this node campaigned
	Testified  time.Time // when this node first reported to another voter that the leader in Case had died
	Case       Case
}

func (r Rested) campaigned(now time.Time) bool {
	return !r.Campaigned.IsZero() && now.Sub(r.Campaigned) < Rest
}

// forbids reports whether it is too soon to suspect that the leader in c has died. After this node takes
// part in an early election, it must wait for the duration Rest before suspecting a different leader.
// The wait does not apply to the same leader, because other voters may not have noticed its death yet.
func (r Rested) forbids(c Case, now time.Time) bool {
	return c != r.Case && (r.campaigned(now) || !r.Testified.IsZero() && now.Sub(r.Testified) < Rest)
}
