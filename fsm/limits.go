// This file defines the size limits of the coordination state.

package fsm

// These limits apply to commands, the state and snapshots. Together they keep the largest possible state below
// MaxState, so every state that Apply produces can be encoded.
const (
	MaxCommand  = 8 << 10   // bytes of one encoded proposal
	MaxState    = 256 << 10 // bytes of the encoded state; service tokens and cutoffs can add almost as much again
	MaxSnapshot = 1 << 20   // bytes of a snapshot, header included

	MaxMembers = 64   // current members
	MaxRemoved = 4096 // tombstones, which are the ids of removed members
	MaxRecent  = 512  // accepted requests whose results are kept for retries

	MaxName     = 64  // bytes of a cluster or member name
	MaxBuild    = 64  // bytes of a build label
	MaxCode     = 32  // bytes of a release code
	MaxReason   = 256 // bytes of a release reason
	MaxEndpoint = 259 // bytes of a 253-byte host name, a colon and a port
)

// FirstGeneration is the recovery generation of a new cluster.
const FirstGeneration Generation = 1
