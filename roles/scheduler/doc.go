// Package scheduler implements the SchedulerLeader role. It leases queued jobs to agents, expires leases,
// extends leases after an outage and prunes finished runs. All of its writes are fenced, which means that
// PostgreSQL accepts them only from the role's current owner.
//
// A lease is one attempt of a job on one agent. Its dispatch is the row that tells a daemon to send the lease to that
// agent. A kind of job is a pair of a queue and a set of labels.
//
// Start reading at [New] and DESIGN.md.
package scheduler
