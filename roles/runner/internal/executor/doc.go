// Package executor runs the steps of one attempt below a supervisor process. [Process] is
// the agent's side; package supervisor is the other.
package executor
