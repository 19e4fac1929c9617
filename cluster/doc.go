// Package cluster decides whether this process may act for a role. A role is work that must have one writer in the whole
// fleet, and each assignment of a role has an epoch, a number that only rises.
//
// # The life of one role
//
//  1. The leader commits an assignment: this role, this process, this epoch. A [Backend] (cluster/raftnode, or
//     cluster/local without Raft) publishes the result on every node as a [View].
//  2. The [Service] reads the view. If the view names this process and the leader has confirmed the view within
//     [ConfirmationBound], the Service creates a [RoleGuard] in the state [GuardGranted]. Nothing else can create one.
//  3. Package actors raises the fence, a row in PostgreSQL with the one epoch that may write. From then on PostgreSQL
//     refuses every earlier owner, and the guard is [GuardFenced].
//  4. The role reconciles what its earlier owners left. The guard becomes [GuardActive], and the role's loops start.
//     Each write checks the guard in memory, and then the fence inside its transaction.
//  5. The Service revokes the guard when the view names another owner or is no longer confirmed, when a write is refused
//     or has an unknown outcome, and when the role gives up. The order is fixed: mark the guard inactive, cancel its
//     context, invalidate its epoch. Only then are the role's actors told to stop.
//  6. If the view still assigns the revoked epoch to this process, the epoch is spent, and the Service proposes a new
//     epoch or releases the role. The proposal is sent at once, but the next guard waits until the old work has ended.
//
// A guard is revoked on the goroutine that notices the cause, because a mailbox or a channel could be stalled at that very moment.
// If the role's work does not stop within the timeout, the process exits, because a loop that ignores its context may still hold
// locks or other resources. The restarted process is a new incarnation, and owns nothing.
//
// Timers only make an owner stop early. Safety depends on the fence in PostgreSQL, which also
// stops an owner that was paused between its check and its write.
//
// # Why three state machines follow a role
//
// Each answers one question that the others cannot answer:
//
//   - Who should own the role? Package fsm decides that for the fleet. It is replicated, so it has no clock, and it
//     cannot change without a quorum.
//   - May this process act now? The lifecycle of this package (the table in lifecycle.go) decides that. It must be able
//     to say no at once, without a quorum and while the role's code hangs.
//   - What still runs? The role supervisor of package actors tracks that, because goroutines end some time after their
//     guard. It reports back through [Trees].
//
// # Two meanings of "fenced"
//
// In [GuardFenced], [TreeFenced] and the method Fenced of roles/store, the fence protects the epoch, which may write.
// In [ErrFenced] and the kind [Fenced], the fence shuts the epoch out, and the write was refused.
//
// This package imports neither Raft, the network nor actors. DESIGN.md lists its files and the rejected alternatives.
package cluster
