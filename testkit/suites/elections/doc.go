// Package elections tests early election on fleets of real processes. Faults must cause no new term or role epoch,
// beyond one for each crash of the leader. `make chaos` runs it.
//
// It checks only terms, epochs, leaders and campaigns, and not rows or jobs. Its running time therefore does not count
// towards that of fully checked fleets (record.Suite.Broken).
package elections
