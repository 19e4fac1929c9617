// This file decides whether a learner is ready to vote, with pure predicates over what the leader knows.

package membership

import (
	"fmt"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// These are the limits that a learner must meet to become Active, and to be promoted to a voter.
const (
	// MaxLag is how many log entries the learner may be behind the leader.
	MaxLag = 16
	// MaxSilence is the maximum age of the learner's last reply to an append, and of its last health report.
	MaxSilence = 2 * time.Second
)

// Progress is what the leader knows of one member at one moment.
type Progress struct {
	Member    fsm.Member
	LastIndex uint64 // the last index of the leader's log
	Peer      cluster.Peer
	Report    cluster.NodeReport // zero if no report has arrived
	Now       time.Time
}

// CaughtUp returns nil if the member keeps up with the log and reports its health. Otherwise it returns ErrNotReady,
// which lists every missed limit.
func CaughtUp(p Progress) error {
	var why []string
	miss := func(format string, args ...any) { why = append(why, fmt.Sprintf(format, args...)) }
	switch {
	case p.Peer.LastContact.IsZero():
		miss("it has not acknowledged any log replication yet")
	case p.Now.Sub(p.Peer.LastContact) > MaxSilence:
		miss("its last answer is %s old (limit %s)", p.Now.Sub(p.Peer.LastContact).Round(time.Millisecond), MaxSilence)
	}
	if lag := p.LastIndex - min(p.LastIndex, p.Peer.MatchIndex); lag > MaxLag {
		miss("it lags %d entries behind (limit %d)", lag, MaxLag)
	}
	switch {
	case p.Report.Received.IsZero():
		miss("it has reported no health yet")
	case p.Report.Incarnation != p.Member.Incarnation:
		miss("its health report comes from another process of that node")
	case p.Now.Sub(p.Report.Received) > MaxSilence:
		miss("its last health report is %s old (limit %s)", p.Now.Sub(p.Report.Received).Round(time.Millisecond), MaxSilence)
	}
	if p.Report.DiskFault != "" {
		miss("%s", p.Report.DiskFault)
	}
	if why == nil {
		return nil
	}
	return ErrNotReady.Because("node %s is not ready: %s", label(p.Member), strings.Join(why, "; "))
}

// CanPromote returns nil when the member may become a voter now.
func CanPromote(p Progress, protocol fsm.VersionRange) error {
	m := p.Member
	switch {
	case m.Role != fsm.Learner:
		return ErrNotReady.Because("node %s is a %s; only a Learner can be promoted", label(m), m.Role)
	case m.State != fsm.Active:
		return ErrNotReady.Because("node %s is %s; only an Active learner can be promoted", label(m), m.State)
	case m.Protocol.Max < protocol.Min || m.Protocol.Min > protocol.Max:
		return ErrNotReady.Because("no common protocol version: node %s supports %d to %d, and this node %d to %d",
			label(m), m.Protocol.Min, m.Protocol.Max, protocol.Min, protocol.Max)
	}
	return CaughtUp(p)
}

func label(m fsm.Member) string {
	if m.Name == "" {
		return m.Node.String()
	}
	return fmt.Sprintf("%s (%s)", m.Name, m.Node)
}
