// This file holds the state of an environment from the keeper's start until its service first answers. The base (the last live instance), the first start and
// the ports each wait in that time, and their waits can overlap:
//
//	the base         baseAwaitsOrders → baseAwaitsCatchUp → baseFree
//	the first start  startPending ⇄ startAwaitsUsed → startAllowed
//	the ports        portsUnused → portsDelayed → portsOpen

package keeper

import (
	"fmt"
	"strings"
	"time"
)

const (
	// awaitOrdersAtBoot is how long a starting keeper waits for the desired state from the coordinator.
	// After that, it starts the revisions that were last live on this host.
	awaitOrdersAtBoot = 5 * time.Second
	// startupLimit is how long the keeper waits for a starting service. Meanwhile the service's ports stay
	// closed, and the host stays out of the load balancer.
	startupLimit = time.Minute
)

type baseState int

const (
	baseFree          baseState = iota
	baseAwaitsOrders            // The revision saved on this host is not started until orders arrive, because they may name a newer revision.
	baseAwaitsCatchUp           // the stored revision is not started yet, because a newer revision's migration may have made it unsafe to run
)

type startState int

const (
	startPending    startState = iota // there has been nothing to start yet
	startAwaitsUsed                   // a dependency listed in `uses` is still starting on this host
	startAllowed                      // the environment may start; this state lasts until the keeper exits
)

type portsState int

const (
	portsUnused  portsState = iota // the environment expects no visitors
	portsDelayed                   // the ports stay closed, because the service does not answer yet
	portsOpen
)

// boot tracks what an environment is still waiting for after the keeper starts. An environment that is
// new to the host can leave the state fields at zero. Only the environment's event loop may use a boot.
type boot struct {
	// due reports whether the given time has passed. If it has not, due schedules a wake-up of the loop for that time.
	due func(time.Time) bool

	base        baseState
	ordersUntil time.Time // when to stop waiting for the daemon's first orders; zero once they have arrived
	start       startState
	usedUntil   time.Time
	ports       portsState
	portsUntil  time.Time
	// withHost is true if the environment's ports have been kept closed ever since the keeper started. That state affects the host's readiness.
	withHost bool
}

// afterReboot starts the boot sequence for an environment that has saved state but no running processes.
func (b *boot) afterReboot() {
	b.base, b.ordersUntil, b.withHost = baseAwaitsOrders, time.Now().Add(awaitOrdersAtBoot), true
}

// afterHandOver skips the boot delays after a keeper upgrade, because the previous binary left the processes running.
func (b *boot) afterHandOver(hasBase bool) {
	b.ports = portsOpen
	if hasBase {
		b.start = startAllowed
	}
}

// ordersArrived records that the daemon has sent the desired state of all environments, so that the boot no longer waits for it.
func (b *boot) ordersArrived() { b.ordersUntil = time.Time{} }

func (b *boot) holdsBase() bool   { return b.base != baseFree }
func (b *boot) awaitsUsed() bool  { return b.start == startAwaitsUsed }
func (b *boot) delaysPorts() bool { return b.ports == portsDelayed }
func (b *boot) delaysHost() bool  { return b.delaysPorts() && b.withHost }

// advanceBase decides when a host that has just booted may start the instance that it ran before. The host waits
// for the daemon's first orders, up to a timeout. It also waits while it is switching to a newer live instance.
func (b *boot) advanceBase(hasBase, catchingUp bool) {
	switch notStarted := b.holdsBase() || hasBase && b.start != startAllowed; {
	case !notStarted:
	case catchingUp:
		b.base = baseAwaitsCatchUp
	case b.due(b.ordersUntil):
		b.base = baseFree
	}
}

// advanceStart decides whether this environment may start, or must wait for the dependencies listed in `awaited`. A
// start during a rollout never waits. When the wait begins or times out, it returns a note for the environment's log.
func (b *boot) advanceStart(hasNext, inRollout bool, awaited []string) (note string, changed bool) {
	switch {
	case b.start == startAllowed:
	case inRollout, hasNext && len(awaited) == 0:
		b.start = startAllowed
	case !hasNext:
		b.start = startPending
	case b.start == startPending:
		b.start, b.usedUntil = startAwaitsUsed, time.Now().Add(awaitUsedLimit)
		b.due(b.usedUntil)
		return "waiting for " + strings.Join(awaited, ", ") + " to become healthy on this host", true
	case b.due(b.usedUntil):
		b.start = startAllowed
		return fmt.Sprintf("starting without %s, after waiting for %s", strings.Join(awaited, ", "), awaitUsedLimit), true
	}
	return "", false
}

// advancePorts decides when the service's public ports open: as soon as the service is healthy, or at the latest after startupLimit.
func (b *boot) advancePorts(expectsVisitors, healthy bool) {
	if !expectsVisitors {
		b.ports, b.withHost = portsUnused, false
		return
	}
	if b.ports == portsUnused {
		b.ports, b.portsUntil = portsDelayed, time.Now().Add(startupLimit)
	}
	if b.ports == portsDelayed && (healthy || b.due(b.portsUntil)) {
		b.ports = portsOpen
	}
}
