// This file implements the daemon module that compares the members' states and exports snapshots.

package raftrecovery

import (
	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/roles/module"
)

// Config holds the module's dependencies other than module.Host.
type Config struct {
	Files raftnode.Files
	Node  *raftnode.Node // nil in standalone mode
}

// Module returns the daemon module that serves the API routes for Raft snapshots. The module also
// reports a finding to doctor if the members' Raft states differ.
func Module(host module.Host, cfg Config) module.Module {
	m := module.Module{Name: "raft_state", Routes: Routes(cfg.Files, cfg.Node, host.Now)}
	if cfg.Node != nil {
		replicas := Replicas{Self: host.Self.Node, State: cfg.Node.State, Control: host.Endpoint}
		replicas.Serve()
		m.Findings = replicas.Findings
	}
	return m
}
