// Package runner is the public API for runs, the agents that execute
// them, and the daemon's side of both. Module wires that side into a daemon; the
// other names are re-exported from
//
//	model                      run specifications, and the documents that clients read
//	internal/wire              the protocol between agents and daemons
//	internal/runapi            HTTP: submit, query, cancel, logs, artifacts, agents (daemon)
//	internal/gateway           agent sessions, transfers and log intake (daemon)
//	internal/agent             link, attempts and the shipping of logs (agent)
//	internal/journal           the leases that were started, and the highest epoch (agent)
//	internal/spool             logs on the agent's disk, and their quota (agent)
//	internal/cache             directories that are kept between jobs (agent)
//	internal/executor          starts a job as a process or in a container (agent)
//	roles/internal/supervisor  owns a job's process tree (its own process)
//
// Start with DESIGN.md, which follows one attempt through all of them.
package runner
