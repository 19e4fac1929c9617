// Package scheduler is the SchedulerLeader role. Under its fence it leases queued jobs
// to agents, expires leases, advances the lease clock and prunes finished runs.
//
// Start at [New] and DESIGN.md.
package scheduler
