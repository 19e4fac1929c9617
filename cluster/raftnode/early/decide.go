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
	// AskAfter is how long a voter waits after the leader's last AppendEntries before it probes the leader's port. A
	// "port unreachable" reply is evidence that the leader has died. AskAfter is shorter than Silence, so that the probe
	// is sent before QUIC's retransmissions exhaust the kernel's ICMP rate limit (see refusalLife). An idle leader sends
	// AppendEntries every 50 to 100 ms, so a voter with no TCP connection to it probes a few times a second.
	AskAfter = 75 * time.Millisecond
	// EchoAge is the maximum age of the leader's last answer to a probe. A refused probe proves that the
	// leader's process has died only if it answered on the same socket within this time.
	EchoAge = 2 * time.Second
	// Rest is the minimum time between two early campaigns, in any term.
	Rest = 10 * time.Second
	// refusalLife is how long an ICMP "port unreachable" reply to a probe counts as evidence that the leader has died. The
	// reply must be remembered, because the next probe may get none: the kernel limits these replies to a burst of six per
	// host, and then one per second. QUIC's retransmissions can use up that burst before the Silence timeout expires.
	refusalLife = time.Second
	// inFlight is a grace period after the TCP connection to the leader closes. An AppendEntries request that arrives
	// within it may have been sent before the leader died. One that arrives later proves that the leader is alive.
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
	EchoOf  fsm.IncarnationID // the incarnation of the leader that sent the latest probe reply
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
	// Gone is true if the answering voter also considers the leader dead. That means that the leader's
	// port refused the voter's probe, and the leader has sent no Raft append since.
	Gone     bool     `cbor:"2,keyasint"`
	Position Position `cbor:"3,keyasint"`
}

// Finding is the result of checking whether the leader has died and whether this node should start an early election.
type Finding string

// These are the possible outcomes of deciding whether to start an early election. They are listed in the order in which they are checked.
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
	// Normally the leader must be silent for a while before it counts as dead. Skip that wait if its TCP
	// connection has closed and its port has refused a probe since then.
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

// Rested records when this node last took part in an early election, either as a candidate or by confirming the leader's death to another voter.
type Rested struct {
	Campaigned time.Time // when this node last stood as a candidate in an early election
	Testified  time.Time // Testified is when this node first told another voter that the leader had died. The field Case identifies that leader.
	Case       Case
}

func (r Rested) campaigned(now time.Time) bool {
	return !r.Campaigned.IsZero() && now.Sub(r.Campaigned) < Rest
}

// forbids reports whether it is too soon for another early election against the leader that c identifies. After
// taking part in an early election, a node must wait for the duration Rest before it suspects a different leader.
// It may suspect the same leader again at once, because the other voters may not have noticed its death yet.
func (r Rested) forbids(c Case, now time.Time) bool {
	return c != r.Case && (r.campaigned(now) || !r.Testified.IsZero() && now.Sub(r.Testified) < Rest)
}
