// Package model defines what clients submit ([RunSpec], checked by [RunSpec.Validate])
// and what they read back ([Run], [Job], [Lease]). It does no I/O.
package model
