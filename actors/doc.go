// Package actors runs a role in this process exactly while the committed view assigns the role to this process. A
// [RoleSpec] describes a role with plain functions, and [Start] supervises them.
//
// # The life of one role
//
//  1. A committed view assigns the role to this process under a new epoch. [cluster.Service] creates a guard and notifies
//     the watcher, which wakes the role's supervisor (watcher.go).
//  2. The supervisor asks the service which epoch should run, and starts one role instance for that epoch (supervisor.go,
//     rolestate.go). Messages are only wake-ups, so their order and number do not matter.
//  3. The instance acquires the guard and calls Raise, which raises the fence in PostgreSQL to its epoch and so shuts out
//     every earlier owner. Then it calls Reconcile and starts the loops (instance.go). All of this runs in goroutines,
//     outside the message handler. The instance reports each step, and the service advances the guard.
//  4. A [Loop] that fails or panics is restarted in the same epoch. When its [Budget] is exhausted, the role is released,
//     and the leader assigns it again (loop.go).
//  5. The service revokes the guard without the help of any actor, and the guard's context stops the loops. The supervisor
//     poisons the instance, that is, tells it to stop after its queued messages. The instance refuses queued work with
//     [cluster.ErrFenced], and is stopped after one second. An instance that stops for any other reason revokes its guard first.
//  6. The last goroutine of the instance reports [cluster.TreeEnded]. Only then can the next epoch start in this process.
//
// # Why three state machines follow a role
//
// Package fsm records who should own the role, package [cluster] decides whether this process may act now, and the
// supervisor in this package tracks what is still running. The three answers change at different times. An owner that
// is partitioned must stop before it can learn of its successor, and its goroutines return later still. With a single
// state machine, a revocation would have to wait for a quorum, or for the very code that it has to stop.
//
// # The tree
//
// The rows of loops and workers are supervised goroutines, which have no mailbox. All other rows are actors.
//
//	root                                exits the process with 70 when its restart budget is exhausted
//	└ coordination
//	  ├ watcher                         compares the desired role instances with those it requested
//	  ├ leader                          leader/<term>, while this node leads
//	  ├ reconciler                      runs the consistency checks, while this node leads
//	  ├ services/<name>                 a module's per-node work, such as the deployment participant
//	  │ └ services/<name>/<key>         workers: the parts of a service, and the links of agents and hosts
//	  └ roles/<Role>                    one supervisor for each role of this build
//	    └ roles/<Role>/<epoch>          the role instance: one for each epoch, never restarted in place
//	      └ roles/<Role>/<epoch>/<loop> the role's loops
//	        └ …/<loop>/<key>            workers of the loop's pool (roles/internal/loop)
//
// The context of a loop, a [Service] or a worker carries its [Entry], through which the code reports failures and adds
// rows for its own goroutines. Code that retries by itself calls [Report] after each attempt, and [Entry.Busy] sets the
// time after which a row counts as stalled. Start any other goroutine with Children or Async of transport/tasks, which
// pass a panic on to their owner. Work that must start before the actor system uses [Background].
//
// DESIGN.md lists the consequence of each kind of failure.
package actors
