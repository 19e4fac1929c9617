// Package readiness decides whether a balancer should send visitors to this host, and waits for the balancer before a stop.
//
// All environments of a host share its ports, so a host that leaves the balancer takes all of them away. It leaves for a
// broken copy only if the hosts that stay serve visitors better.
//
// Reports about other hosts may be stale, and hosts decide at the same time. So a host leaves in two steps. It first publishes
// a claim. It answers 503 once a snapshot from the database shows that claim, and shows replacements that have no claim.
// Snapshots are ordered, so the host with the latest one sees the claims of all hosts that are out, and relies on none of them.
//
// This file holds the rule.
package readiness

import (
	"slices"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// Facts is all that a host's answer depends on.
type Facts struct {
	Stopping bool
	// Copies has the environments that have a domain and are meant to run on this host.
	Copies map[string]wire.CopyState
	// Claim is the claim that the host has published, or "".
	Claim string
	// Peers is the zero value if the host has no recent snapshot.
	Peers wire.Peers
	// AwaitsPeers is set for a short time after the keeper's start, until the first snapshot arrives.
	AwaitsPeers bool
	// Joined is set once the host has stopped waiting for its starting copies. They then count as broken.
	Joined bool
}

// Verdict is the result of Decide.
type Verdict struct {
	Answer routes.Readiness
	// Claims says that the host must publish a claim, or keep the one that it has.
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
	// The wish to leave ignores the claims of others. Otherwise two hosts could make and withdraw their claims in turn for ever.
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

// damage orders the states of copies by their harm to visitors.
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

// best returns the damage of the best copy of an environment on some hosts, and whether they have a copy at all.
func best(environment string, hosts []wire.Peer) (least damage, found bool) {
	least = broken
	for _, p := range hosts {
		if state, has := p.Copies[environment]; has {
			least, found = min(least, damageOf(state)), true
		}
	}
	return least, found
}

// awaitsACopy reports whether a copy is still starting. An environment that is broken on all other hosts is not awaited,
// because it would prolong each reboot's absence for the other environments.
func (f Facts) awaitsACopy(active []wire.Peer) bool {
	for environment, state := range f.Copies {
		if least, found := best(environment, active); state == wire.CopyStarting && (!found || least < broken) {
			return true
		}
	}
	return false
}

// has reports whether one of the host's copies is in one of the states.
func (f Facts) has(states ...wire.CopyState) bool {
	for _, state := range f.Copies {
		if slices.Contains(states, state) {
			return true
		}
	}
	return false
}

func (f Facts) servesACopy() bool { return f.has(wire.CopyServing, wire.CopyOutdated) }

// needed reports whether a starting host must join the balancer early, because no other host is known to serve what it serves.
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

// betterHosts returns the hosts that have only a part of this host's faults. A fault is a copy that is worse than the best
// one of its environment, so an environment that is broken everywhere counts for no host.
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

// hasNoMore reports whether b has every fault of a, in the same or a worse form.
func hasNoMore(a, b map[string]damage) bool {
	for environment, d := range a {
		if d > b[environment] {
			return false
		}
	}
	return true
}

// replacedBy reports whether some hosts serve one of this host's environments better, and none of them worse. An environment
// that no other host has is left out, because it cannot be behind a balancer that these hosts share.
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
