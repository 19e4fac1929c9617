// Package cluster is the contract of coordination: committed views, role guards and
// typed errors. A [Backend] (cluster/raftnode or cluster/local) publishes views and
// proposes commands; the [Service] alone creates and revokes a [RoleGuard].
//
// Start at guard.go, then read the transition table in lifecycle.go and DESIGN.md.
package cluster
