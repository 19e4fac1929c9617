// Package agent is the process that executes leases. It keeps one link to a daemon,
// journals every start so that no lease starts twice, and spools logs on its own disk.
// Start at [Agent.Run]; attempt.go has the life of one attempt.
package agent
