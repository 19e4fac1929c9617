// Package recovery tells the coordinators whether a recovery of the fleet is still in progress.
package recovery

// InProgressSQL is an expression that is true until the fleet's recovery has been announced. The ReleaseCoordinator
// holds that notification back while the environments are being restored, and no alarm changes meanwhile.
const InProgressSQL = `
EXISTS (SELECT FROM forge.notifications WHERE NOT dispatched AND message->>'kind' = 'fleet.restored')`
