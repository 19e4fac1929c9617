// Package events sends wake-up notifications between the daemons of a fleet, and streams events from the
// outbox table to clients. Correctness does not depend on it. A lost wake-up only delays work until the
// next poll. Each event is written to the outbox in the same transaction as the change that it reports.
package events

// These are the topics of wake-up notifications. A notification carries no data, so subscribers read
// the database. Each topic's comment says what triggers it and who subscribes.
const (
	Work       = "work"        // a job may be ready to lease, due, or ready to be settled; wakes the scheduler
	Orders     = "orders"      // dispatch rows were created; wakes the daemons to which agents are connected
	Cancels    = "cancels"     // a cancellation was requested; wakes the scheduler, and the daemons to which agents are connected
	Logs       = "logs"        // log output was stored; wakes the readers that follow a log
	Promotions = "promotions"  // a promotion was requested, approved or given up; wakes the release coordinator
	Deploys    = "deploys"     // a deployment was requested or has changed its state; wakes the deployment coordinator and every participant
	Migrations = "migrations"  // migration steps were requested; wakes the migration coordinator
	Sources    = "sources"     // a repository was changed, or its forge sent a webhook; wakes the source coordinator
	Builds     = "builds"      // a build was requested, approved or cancelled; wakes the source coordinator
	Rollouts   = "rollouts"    // an environment, its channel, a rollout or a host has changed; wakes the deployment coordinator
	HostOrders = "host_orders" // a new desired state for hosts was stored; wakes the daemons to which those hosts are connected
	Happens    = "events"      // Happens signals that new events were stored. A notification of any other topic, except Logs, signals Happens too.
)

// Topics lists every topic.
func Topics() []string {
	return []string{Work, Orders, Cancels, Logs, Happens, Promotions, Deploys, Migrations, Sources, Builds, Rollouts, HostOrders}
}
