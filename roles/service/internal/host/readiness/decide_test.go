// This file tests when a host asks the load balancer to stop sending it visitors. It uses fixed
// examples, and random fleets with late or lost reports.

package readiness

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// describe parses a test's shorthand for a host's readiness, such as "shop blog:broken claims". A word
// is either a flag (absent, unready, claims) or ENVIRONMENT:STATE. The state defaults to serving.
func describe(text string) (p wire.Peer) {
	p.Copies = map[string]wire.CopyState{}
	for word := range strings.FieldsSeq(text) {
		switch name, state, hasState := strings.Cut(word, ":"); {
		case word == "absent":
			p.Absent = true
		case word == "unready":
			p.Unready = true
		case word == "claims":
			p.Claim = "theirs"
		case hasState:
			p.Copies[name] = wire.CopyState(state)
		default:
			p.Copies[name] = wire.CopyServing
		}
	}
	return p
}

func TestHostReadinessDependsOnLocalAndPeerServiceHealth(t *testing.T) {
	for _, c := range []struct {
		name, own, others string
		want              routes.Readiness
	}{
		{"all is well", "shop blog", "shop blog", routes.Ready},
		{"everything is stopped", "", "shop", routes.Ready},
		{"starting without contact", "shop:starting blog", "", routes.Ready},
		{"starting beside a host that serves everything", "shop:starting blog", "shop blog", routes.Starting},
		{"starting beside a host that stops", "shop:starting blog", "shop:broken blog unready", routes.Ready},
		{"starting with the only working copy of another application", "shop:starting blog", "shop blog:broken", routes.Ready},
		{"starting with all others", "shop:starting", "shop:starting unready", routes.Starting},
		{"starting beside a host that serves", "shop:starting", "shop | shop:broken", routes.Starting},
		{"starting what is broken everywhere", "shop:starting blog", "shop:broken blog", routes.Ready},
		{"a broken copy", "shop:broken blog", "shop blog", routes.Degraded},
		{"a state of a later release", "shop:broken", "shop:unknown", routes.Ready},
		{"an outdated copy", "shop:outdated", "shop", routes.Degraded},
		{"outdated is better than broken", "shop:outdated", "shop:broken", routes.Ready},
		{"broken is worse than outdated", "shop:broken", "shop:outdated", routes.Degraded},
		{"outdated everywhere", "shop:outdated", "shop:outdated", routes.Ready},
		{"broken without contact", "shop:broken", "", routes.Ready},
		{"broken everywhere", "shop:broken blog", "shop:broken blog | shop:broken blog", routes.Ready},
		{"broken beside an application that is broken everywhere", "shop:broken blog:broken", "shop blog:broken", routes.Degraded},
		{"the other host's own application is broken", "shop:broken", "shop wiki:broken", routes.Degraded},
		{"the other host is absent", "shop:broken", "shop absent", routes.Ready},
		{"the other host is stopping", "shop:broken", "shop unready", routes.Ready},
		{"two hosts with different faults", "shop:broken blog", "shop blog:broken", routes.Ready},
		{"two hosts with different faults, and an intact one", "shop:broken blog", "shop blog:broken claims | shop blog", routes.Degraded},
		{"three hosts with different faults", "shop:broken blog wiki", "shop blog:broken wiki | shop blog wiki:broken", routes.Ready},
		{"more faults than the other host", "shop:broken blog:broken wiki", "shop:broken blog wiki | shop blog wiki:broken", routes.Degraded},
		{"the last copy of another application", "shop:broken blog", "shop | shop blog absent", routes.Ready},
		{"two hosts replace it together", "shop:broken blog", "shop | blog", routes.Degraded},
		{"an application that is only here", "shop:broken staging", "shop", routes.Degraded},
		{"the other host wants to leave too", "shop:broken", "shop claims", routes.Ready},
	} {
		f := Facts{Copies: describe(c.own).Copies, Claim: "ours", Peers: wire.Peers{Claim: "ours"}}
		for other := range strings.FieldsFuncSeq(c.others, func(r rune) bool { return r == '|' }) {
			f.Peers.Others = append(f.Peers.Others, describe(other))
		}
		require.Equal(t, c.want, Decide(f).Answer, c.name)
		if c.want == routes.Degraded {
			f.Peers.Claim = "an earlier one"
			require.Equal(t, Verdict{Answer: routes.Ready, Claims: true}, Decide(f), "%s, before the claim is stored", c.name)
		}
		f.Stopping = true
		require.Equal(t, Verdict{Answer: routes.Stopping}, Decide(f), c.name)
	}
}

// lastAnswer is a fake Proxy that only remembers the last readiness that was set.
type lastAnswer struct {
	Proxy
	routes.Readiness
}

func (a *lastAnswer) SetReadiness(r routes.Readiness) { a.Readiness = r }

func (*lastAnswer) Flush()         {}
func (*lastAnswer) Balanced() bool { return false }

// modelHost is a simulated host that uses the real readiness Monitor. The test passes readiness reports between such hosts with random delays.
type modelHost struct {
	*Monitor
	environments []string
	stored       wire.Peer    // the host's readiness, as stored in the simulated database
	inFlight     []wire.Peers // peer lists that have been read from the database but not yet delivered
}

type modelFleet []*modelHost

// out reports whether the host fails the balancer's checks. It takes the mutex, because the monitor's timer changes the answer.
func (h *modelHost) out() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.proxy.(*lastAnswer).Readiness != routes.Ready
}

func (h *modelHost) copies() map[string]wire.CopyState {
	published, _ := h.Published()
	return published.Copies
}

func (h *modelHost) store() {
	published, _ := h.Published()
	h.stored = wire.Peer{Readiness: published}
}

func (f modelFleet) snapshot(receiver *modelHost) wire.Peers {
	peers := wire.Peers{Claim: receiver.stored.Claim}
	for _, h := range f {
		if h != receiver {
			peers.Others = append(peers.Others, h.stored)
		}
	}
	return peers
}

func (f modelFleet) step(random *rand.Rand) {
	states := []wire.CopyState{wire.CopyServing, wire.CopyServing, wire.CopyServing, wire.CopyBroken, wire.CopyBroken, wire.CopyOutdated, ""}
	switch h, draw := f[random.IntN(len(f))], random.IntN(40); {
	case draw < 6:
		h.SetCopy(h.environments[random.IntN(len(h.environments))], states[random.IntN(len(states))])
	case draw < 16:
		h.store()
	case draw < 27:
		h.inFlight = append(h.inFlight, f.snapshot(h))
	case draw < 38 && len(h.inFlight) > 0:
		h.SetPeers(h.inFlight[0])
		h.inFlight = h.inFlight[1:]
	case draw == 38:
		h.stored.Absent = true
	case draw == 39:
		<-time.After(wire.PeersTTL / 3)
		synctest.Wait()
	}
}

// settle delivers all pending messages between the hosts. It returns for each host whether it fails the load balancer's checks.
func (f modelFleet) settle() (out []bool) {
	for range 3 {
		for _, h := range f {
			h.store()
		}
		for _, h := range f {
			h.SetPeers(f.snapshot(h))
		}
	}
	for _, h := range f {
		out = append(out, h.out())
	}
	return out
}

// checkSettled checks the invariants that must hold once every host has current information.
func (f modelFleet) checkSettled(t *testing.T, seed uint64) {
	var all, staying []wire.Peer
	for _, h := range f {
		if all = append(all, h.stored); !h.out() {
			staying = append(staying, h.stored)
		}
	}
	for _, h := range f {
		for name, state := range h.copies() {
			holders := slices.DeleteFunc(slices.Clone(all), func(p wire.Peer) bool { return p.Copies[name] == "" })
			possible, _ := best(name, all)
			if offered, _ := best(name, staying); len(holders) > 1 && offered != possible {
				require.Failf(t, "the best copy is out of the balancer", "seed %d: %s in %+v", seed, name, all)
			}
			replaces := func(p wire.Peer) bool {
				for own := range h.copies() {
					if p.Copies[own] != wire.CopyServing {
						return false
					}
				}
				return !p.NeedsPeers()
			}
			if state != wire.CopyServing && slices.ContainsFunc(all, replaces) && !h.out() {
				require.Failf(t, "a broken copy gets visitors beside an intact host", "seed %d: %s in %+v", seed, name, all)
			}
		}
	}
}

func TestFaultsNeverRemoveEveryHostFromTheBalancer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lastHostLeft := 0
		for seed := range uint64(400) {
			random := rand.New(rand.NewPCG(seed, 0))
			fleet, environments := make(modelFleet, 2+random.IntN(3)), 1+random.IntN(3)
			for i := range fleet {
				h := &modelHost{Monitor: NewMonitor(new(lastAnswer), slog.New(slog.DiscardHandler))}
				for e := range environments {
					if e == 0 || seed%2 == 0 || random.IntN(3) > 0 { // With an odd seed, the hosts run different sets of environments.
						h.environments = append(h.environments, fmt.Sprint("app", e))
						h.SetCopy(fmt.Sprint("app", e), wire.CopyServing)
					}
				}
				fleet[i] = h
			}
			for step := range 400 {
				fleet.step(random)
				switch len(slices.DeleteFunc(slices.Clone(fleet), (*modelHost).out)) {
				case 0:
					require.Failf(t, "every host is out of the balancer", "seed %d, step %d", seed, step)
				case 1:
					lastHostLeft++
				}
			}
			require.Equal(t, fleet.settle(), fleet.settle(), "seed %d: the answers do not settle", seed)
			fleet.checkSettled(t, seed)

			<-time.After(wire.PeersTTL)
			synctest.Wait()
			require.False(t, slices.ContainsFunc(fleet, (*modelHost).out), "seed %d: a host without contact is out", seed)
		}
		require.Greater(t, lastHostLeft, 1000, "too few steps came close to an empty balancer")
	})
}

// reboot simulates a reboot of the host: it gets a new Monitor, and all its environments are marked as starting.
func (h *modelHost) reboot() {
	h.Monitor, h.inFlight = NewMonitor(new(lastAnswer), slog.New(slog.DiscardHandler)), nil
	for _, environment := range h.environments {
		h.SetCopy(environment, wire.CopyStarting)
	}
}

func (h *modelHost) serves() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return !h.facts.Stopping && h.facts.servesACopy()
}

// If any host is serving, at least one must report ready once the hosts have exchanged their readiness.
// If no daemon is reachable to relay those reports, a host must become ready after wire.PeersTTL.
func TestAtLeastOneHostIsReadyWhileAnyIsServing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rescued := 0
		for seed := range uint64(300) {
			random := rand.New(rand.NewPCG(seed, 1))
			fleet := make(modelFleet, 1+random.IntN(3))
			for i := range fleet {
				fleet[i] = &modelHost{environments: []string{"shop", "staging", "blog"}[:1+random.IntN(3)]}
				fleet[i].reboot()
			}
			ready := func() bool { return slices.ContainsFunc(fleet, func(h *modelHost) bool { return !h.out() }) }
			for round := range 20 {
				if h := fleet[random.IntN(len(fleet))]; random.IntN(3) == 0 {
					h.Leave(t.Context(), 0)
				} else {
					h.reboot()
				}
				for range random.IntN(20) {
					fleet.step(random)
				}
				if !slices.ContainsFunc(fleet, (*modelHost).serves) {
					continue
				}
				if !ready() {
					rescued++
				}
				if random.IntN(2) == 0 {
					require.Equal(t, fleet.settle(), fleet.settle(), "seed %d, round %d: the answers do not settle", seed, round)
				} else {
					<-time.After(wire.PeersTTL)
					synctest.Wait()
				}
				require.True(t, ready(), "seed %d, round %d", seed, round)
			}
		}
		require.Greater(t, rescued, 100, "too few rounds began with an empty balancer")
	})
}

func TestHostDetectsThatTheBalancerHasRemovedIt(t *testing.T) {
	const s = time.Second
	for r, want := range map[removal]bool{
		{waited: 17 * s, checks: 3, quiet: 3 * s}: true,
		// Many health checks and no visitors do not prove a removal this early. The load balancer may have
		// several nodes, and the site little traffic.
		{waited: 6 * s, checks: 12, quiet: 6 * s}:  false,
		{waited: 25 * s, checks: 2, quiet: 25 * s}: false, // the balancer checks every 10 s
		{waited: 25 * s, checks: 5, quiet: s}:      false,
		{waited: 30 * s}:                           true,
	} {
		require.Equal(t, want, r.complete(), "%+v", r)
	}
}
