// Package fsm implements the replicated state machine, which records members, role grants, epochs, exclusive operations
// and the maintenance state. It is deterministic: it uses no clock, randomness or I/O.
//
// Start reading at [State.Apply]. The commands are listed in command.go, and readers see the state as a [View].
package fsm
