// Package runner is the public face of the job plane: runs, the agents that execute
// them, and the daemon's side of both. It only re-exports; the code is in
//
//	model              run specifications, and the documents that clients read
//	internal/wire      the protocol between agents and daemons
//	internal/runapi    HTTP: submit, query, cancel, logs, artifacts, agents (daemon)
//	internal/gateway   agent sessions, transfers and log intake (daemon)
//	internal/agent     link, attempts, journal, log spool and shipping (agent)
//	internal/executor  job supervisor, process tree and limits (supervisor)
//
// Start with DESIGN.md, which follows one attempt through all of them.
package runner
