// Package readiness decides whether a balancer should send visitors to this host, and waits for the balancer before a stop.
//
// All environments of a host share its ports, so a host that leaves the balancer takes all of them away. A "copy" is an environment as it runs on one host.
// A host leaves because of a broken copy only if the hosts that stay serve visitors better.
//
// Reports about other hosts may be stale, and hosts decide at the same time. So a host leaves in two steps. It first publishes a claim, which announces its
// intent to leave. It answers 503 once a snapshot from the database shows that claim, and shows hosts without a claim that can replace it. Snapshots are
// ordered, so the host with the latest one sees the claims of all hosts that are out, and relies on none of them.
//
// This file holds the rule that makes this decision.
package readiness

import (
	"slices"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// Facts holds all inputs of the decision whether a host reports itself as ready to a load balancer.
type Facts struct {
	Stopping bool
	// Copies holds the state on this host of each environment that has a domain and should run here.
	Copies map[string]wire.CopyState
	// Claim identifies the host's published intent to leave the load balancer, or is "".
	Claim string
	// Peers is the latest snapshot of the other hosts' readiness. It is the zero value if the host has no recent snapshot.
	Peers wire.Peers
	// AwaitsPeers is set for a short time after the keeper's start, until the first snapshot of the other hosts' readiness arrives.
	AwaitsPeers bool
	// Joined is set once the host has stopped waiting for its environments to start. After that, an
	// environment that is still starting counts as broken.
	Joined bool
}

// Verdict is the result of Decide.
type Verdict struct {
	Answer routes.Readiness
	// Claims is true if the host must start or continue announcing that it intends to leave the load balancer.
	Claims bool
}

// Decide returns a host's answer to a balancer's check.
func Decide(f Facts) Verdict {
	active := slices.DeleteFunc(slices.Clone(f.Peers.Others), func(p wire.Peer) bool { return p.Absent || p.Unready })
	switch {
	case f.Stopping:
		return Verdict{Answer: routes.Stopping}
	case !f.Joined && f.awaitsACopy(active) && !f.needed(active):
		return Verdict{Answer: routes.Starting}
	}
	// Whether this host wants to leave the load balancer must not depend on whether other hosts want to.
	// Otherwise two hosts could take turns leaving and returning forever.
	better := f.betterHosts(active)
	if !f.replacedBy(better) {
		return Verdict{Answer: routes.Ready}
	}
	staying := slices.DeleteFunc(better, func(p wire.Peer) bool { return p.Claim != "" })
	if f.Claim != "" && f.Claim == f.Peers.Claim && f.replacedBy(staying) {
		return Verdict{Answer: routes.Degraded, Claims: true}
	}
	return Verdict{Answer: routes.Ready, Claims: true}
}

// damage ranks the states of an environment on a host by how much they harm visitors.
type damage int

const (
	intact damage = iota
	outdated
	broken
)

func damageOf(state wire.CopyState) damage {
	switch state {
	case wire.CopyServing:
		return intact
	case wire.CopyOutdated:
		return outdated
	}
	return broken
}

// best returns the state of the environment's healthiest copy on the given hosts, and whether any of them runs the environment.
func best(environment string, hosts []wire.Peer) (least damage, found bool) {
	least = broken
	for _, p := range hosts {
		if state, has := p.Copies[environment]; has {
			least, found = min(least, damageOf(state)), true
		}
	}
	return least, found
}

// awaitsACopy reports whether the host should stay unready because one of its services is still starting. It ignores a service that is broken
// on all other hosts. Waiting for that one would only keep the host's other services out of the load balancer longer after each reboot.
func (f Facts) awaitsACopy(active []wire.Peer) bool {
	for environment, state := range f.Copies {
		if least, found := best(environment, active); state == wire.CopyStarting && (!found || least < broken) {
			return true
		}
	}
	return false
}

// has reports whether any environment on this host is in one of the given states.
func (f Facts) has(states ...wire.CopyState) bool {
	for _, state := range f.Copies {
		if slices.Contains(states, state) {
			return true
		}
	}
	return false
}

func (f Facts) servesACopy() bool { return f.has(wire.CopyServing, wire.CopyOutdated) }

// needed reports whether a host that is still starting must join the load balancer early. That is so
// if no other host is known to be serving one of its environments.
func (f Facts) needed(active []wire.Peer) bool {
	if !f.servesACopy() || f.AwaitsPeers {
		return false
	}
	staying := slices.DeleteFunc(slices.Clone(active), func(p wire.Peer) bool { return p.Claim != "" })
	for environment, state := range f.Copies {
		_, shared := best(environment, f.Peers.Others)
		if least, _ := best(environment, staying); shared && damageOf(state) < broken && least == broken {
			return true
		}
	}
	return len(staying) == 0
}

// betterHosts returns the hosts whose faults are a strict subset of this host's. A host has a fault if an environment runs worse there than on the best host.
// So an environment that is broken everywhere is no host's fault.
func (f Facts) betterHosts(active []wire.Peer) (better []wire.Peer) {
	all := append(slices.Clone(active), wire.Peer{Readiness: wire.Readiness{Copies: f.Copies}})
	faults := func(copies map[string]wire.CopyState) map[string]damage {
		found := map[string]damage{}
		for environment, state := range copies {
			if d := damageOf(state); d > intact {
				if least, _ := best(environment, all); d > least {
					found[environment] = d
				}
			}
		}
		return found
	}
	own := faults(f.Copies)
	for _, p := range active {
		if theirs := faults(p.Copies); hasNoMore(theirs, own) && !hasNoMore(own, theirs) {
			better = append(better, p)
		}
	}
	return better
}

// hasNoMore reports whether every fault of a is also a fault of b, in the same or a worse form.
func hasNoMore(a, b map[string]damage) bool {
	for environment, d := range a {
		if d > b[environment] {
			return false
		}
	}
	return true
}

// replacedBy reports whether the given hosts serve at least one of this host's environments better, and none of them
// worse. Environments that run only on this host are ignored, because they cannot be behind a shared load balancer.
func (f Facts) replacedBy(hosts []wire.Peer) (gains bool) {
	for environment, state := range f.Copies {
		if _, shared := best(environment, f.Peers.Others); !shared {
			continue
		}
		least, _ := best(environment, hosts)
		if least > damageOf(state) {
			return false
		}
		gains = gains || least < damageOf(state)
	}
	return gains
}
