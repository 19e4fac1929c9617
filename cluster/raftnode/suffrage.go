// This file defines this package's representation of a Raft configuration.

package raftnode

import (
	"slices"

	"github.com/hashicorp/raft"

	"github.com/forgeyard/forgeyard/fsm"
)

// Suffrage lists the voters and nonvoters of a Raft configuration.
type Suffrage struct {
	Voters    []fsm.NodeID
	Nonvoters []fsm.NodeID
}

// Contains reports whether the node is a voter or a nonvoter.
func (s Suffrage) Contains(n fsm.NodeID) bool {
	return slices.Contains(s.Voters, n) || slices.Contains(s.Nonvoters, n)
}

func suffrageOf(c raft.Configuration) (s Suffrage) {
	for _, server := range c.Servers {
		id, err := fsm.ParseNodeID(string(server.ID))
		if err != nil {
			continue
		}
		if server.Suffrage == raft.Voter {
			s.Voters = append(s.Voters, id)
		} else {
			s.Nonvoters = append(s.Nonvoters, id)
		}
	}
	return s
}
