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
	// Copies maps each environment to the state of its service on this host. It covers only environments that have a domain and should run here.
	Copies map[string]wire.CopyState
	// Claim is the ID under which this host has announced that it wants to leave the load balancer. It is "" if there is no such announcement.
	Claim string
	// Peers is the latest snapshot of the other hosts' readiness. It is the zero value if the host has no recent snapshot.
	Peers wire.Peers
	// AwaitsPeers is set for a short time after the keeper's start, until the first snapshot of the other hosts' readiness arrives.
	AwaitsPeers bool
	// Joined is set once the host's initial wait for its environments to start is over. From then on, an
	// environment that is still starting is treated as broken.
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
	// Compare the hosts' health, and ignore whether the other hosts plan to leave the load balancer. If
	// hosts reacted to each other's plans, two of them could alternately leave and rejoin forever.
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

// best returns the healthiest state that any of the hosts reports for the environment. found is false if none of them runs the environment.
func best(environment string, hosts []wire.Peer) (least damage, found bool) {
	least = broken
	for _, p := range hosts {
		if state, has := p.Copies[environment]; has {
			least, found = min(least, damageOf(state)), true
		}
	}
	return least, found
}

// awaitsACopy reports whether the host should stay unready because one of its services is still starting. It does not wait for
// a service that is broken on all other hosts. That would only delay the host's return to the load balancer after each reboot.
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

// needed reports whether this host must join the load balancer before it has finished starting. It
// must if it can already serve an environment that no other host is known to be serving.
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

// betterHosts returns the hosts that are healthier than this one, meaning that their faults are a strict subset of this host's faults. A fault is
// an environment that is less healthy on a host than on some other host. An environment that is equally broken everywhere therefore does not count.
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

// hasNoMore reports whether no environment is in a worse state in a than it is in b.
func hasNoMore(a, b map[string]damage) bool {
	for environment, d := range a {
		if d > b[environment] {
			return false
		}
	}
	return true
}

// replacedBy reports whether visitors would be better served by the given hosts than by this one. At least one environment must be healthier
// there, and none less healthy. Environments that run only on this host are ignored, because the other hosts pass
// their visitors to it even while it is out of the load balancer.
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
