// This file predicts the effect of losing or stopping nodes, with the same quorum calculation as the commands that
// change the fleet.

package doctor

import (
	"fmt"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/fsm"
)

// Lose says what would happen if the named members stopped now.
func Lose(s health.ClusterStatus, v fsm.View, refs []string) (diagnosis.WhatIf, error) {
	w := diagnosis.WhatIf{Header: s.Header, Lose: []string{}}
	w.Kind = "WhatIf"
	var nodes []fsm.NodeID
	for _, ref := range refs {
		m, err := membership.Resolve(v, ref)
		if err != nil {
			return w, err
		}
		if !slices.Contains(nodes, m.Node) {
			nodes, w.Lose = append(nodes, m.Node), append(w.Lose, membership.Name(m))
		}
	}
	up := membership.Reachable{}
	for _, m := range s.Members {
		up[m.Node] = m.Health == health.MemberHealthy
	}
	w.Verdict = membership.CanStop(v, up, nodes...)
	w.QuorumHolds = w.After.Holds()
	// Check the quorum even if the node to be stopped already seems down. It may only be unreachable from
	// here, and the quorum may still depend on it.
	if w.Allowed && !w.After.Safe() {
		w.Allowed, w.Hint = false, "bring voters back first: forgeyard cluster status"
		w.Reason = fmt.Sprintf("without %s, %d of %d voters are available and the quorum needs %d",
			strings.Join(w.Lose, " and "), w.After.Available, w.After.Voters, w.After.Needed)
	}
	if w.Allowed && s.Read != health.ReadQuorum && slices.ContainsFunc(nodes, func(n fsm.NodeID) bool { return up[n] }) {
		w.Allowed, w.Hint = false, "ask again when forgeyard cluster status shows a leader"
		w.Reason = "no quorum has confirmed what " + s.ObservedName + " knows, so it is unknown whether stopping is safe"
	}
	return w, nil
}
