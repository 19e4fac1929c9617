// Package fsm is the replicated state machine: members, role grants, epochs, exclusive
// operations and maintenance. It is pure, with no clock, randomness or I/O.
//
// Start at [State.Apply]; command.go lists the commands, and [View] is what readers get.
package fsm
