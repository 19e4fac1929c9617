// This file defines the size limits of the coordination state.

package fsm

// These limits apply to commands, the state and snapshots. Together they keep the largest possible state below
// MaxState, so every state that Apply produces can be encoded.
const (
	MaxCommand  = 8 << 10   // the maximum size of one encoded proposal, in bytes
	MaxState    = 256 << 10 // the maximum size of the encoded state, in bytes; service tokens and cutoffs can add almost as much again
	MaxSnapshot = 1 << 20   // the maximum size of a snapshot with its header, in bytes

	MaxMembers = 64   // the maximum number of current members
	MaxRemoved = 4096 // the maximum number of ids of removed members, which are kept so that they cannot rejoin
	MaxRecent  = 512  // how many accepted requests have their results kept for retries

	MaxName     = 64  // the maximum length of a cluster or member name, in bytes
	MaxBuild    = 64  // the maximum length of Member.Build, in bytes
	MaxCode     = 32  // the maximum length of the code that says why a role was released, in bytes
	MaxReason   = 256 // the maximum length in bytes of the reason why an owner gave up a role
	MaxEndpoint = 259 // the maximum length of an Endpoint: a 253-byte host name, a colon and a port
)

// FirstGeneration is the recovery generation of a new cluster.
const FirstGeneration Generation = 1
