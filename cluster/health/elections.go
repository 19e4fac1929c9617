// This file counts recent elections, and logs when the quorum is lost and restored.

package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
)

// These thresholds decide when frequent elections are reported as a problem. A rolling restart of five voters stays below the warning.
const (
	electionWindow = 5 * time.Minute
	someElections  = 5
	manyElections  = 10
	// followedWithin limits which new Raft terms are counted as recent elections. They count only if this
	// node knew a leader at most this long ago. After a longer gap, it cannot tell when the terms began.
	followedWithin = 10 * time.Second
)

// elections records when this node saw each term begin.
type elections struct {
	term     uint64
	followed time.Time // when a leader was last known
	at       []time.Time
}

// see records when new Raft terms began. It counts terms instead of leaders, because several leaders may come and go between two observations.
func (e *elections) see(v cluster.View, now time.Time) {
	e.at = slices.DeleteFunc(e.at, func(t time.Time) bool { return now.Sub(t) > electionWindow })
	if v.KnownLeader.IsZero() {
		return
	}
	if e.term != 0 && v.RaftTerm > e.term {
		n := uint64(1)
		if now.Sub(e.followed) <= followedWithin {
			n = min(v.RaftTerm-e.term, manyElections)
		}
		e.at = append(e.at, slices.Repeat([]time.Time{now}, int(n))...)
	}
	e.term, e.followed = v.RaftTerm, now
}

// Churn returns a finding if this node has seen many recent elections.
func (in Input) Churn() []Finding {
	if in.Elections < someElections {
		return nil
	}
	f := Finding{
		Code: CodeElections, Severity: SeverityNote, Summary: fmt.Sprintf("there were %d elections in the last five minutes", in.Elections),
		Evidence: "each election stops and restarts every role", Fix: "see when and why: forgeyard cluster history --subject leader",
	}
	if in.Elections >= manyElections {
		f.Severity = SeverityWarning
	}
	return []Finding{f}
}

// lengthenedTimers returns a finding if the fleet has raised its timers above their configured values.
func (in Input) lengthenedTimers() []Finding {
	if in.View.Condition.Patience == "" {
		return nil
	}
	return []Finding{{
		Code: CodePatient, Severity: SeverityNote, Summary: "the fleet waits longer than configured before it replaces a silent leader",
		Evidence: in.View.Condition.Patience, Fix: "look for machines that pause or lose packets: forgeyard explain " + CodePatient,
	}}
}

// logQuorum writes one line when the quorum is lost and one when it is back. Only Run calls it.
func (o *Observer) logQuorum(v cluster.View) {
	switch confirmed := (Input{View: v, Now: o.cfg.Now()}).current(); {
	case o.cfg.Logger == nil:
	case confirmed && !o.lost.IsZero():
		o.cfg.Logger.Info("the quorum is back", "after", span(o.cfg.Now().Sub(o.lost)))
		o.lost = time.Time{}
	case !confirmed && o.lost.IsZero():
		in := o.Local()
		if q, why := quorum(in, memberRows(in)); q.Health == QuorumLost {
			o.lost = in.Now
			o.cfg.Logger.Warn("the quorum is lost, or this node is cut off from it", "code", CodeNoQuorum, "why", strings.Join(why, "; "))
		}
	}
}
