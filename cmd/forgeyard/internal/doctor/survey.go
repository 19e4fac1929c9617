// This file predicts the effect of losing whole machines: their daemons, their services, and PostgreSQL and the
// artifact store if they are there.

package doctor

import (
	"context"
	"maps"
	"net"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// noPostgres is the value of Survey.Unexamined while the database is unavailable.
const noPostgres = "PostgreSQL does not answer"

// Survey records on which machines the fleet's services, PostgreSQL and the artifact store run.
type Survey struct {
	Locations
	Addresses  Addresses
	Services   diagnosis.Placement
	Unexamined string // the reason why the Services field is empty or incomplete
	// Resolve returns the IP addresses of a host name, or nothing.
	Resolve func(name string) []string
}

// Survey implements Source.
func (e *Examiner) Survey(ctx context.Context) Survey {
	s := Survey{Resolve: resolver(ctx)}
	if writable, _ := e.host.Store.Writable(); !writable {
		s.Addresses = e.askAddresses(ctx)
		s.Locations = e.locate(DatabaseFacts{}, store.Replication{}, s.Addresses)
		s.Unexamined = noPostgres
		return s
	}
	ask, cancel := context.WithTimeout(ctx, 3*AskTimeout)
	defer cancel()
	// Query the PostgreSQL standbys in the background, because one that is powered off would use up the timeout of the other queries.
	var replication store.Replication
	var asking tasks.Children
	asking.Go(func() { replication = e.host.Store.Replication(ask) })
	asking.Go(func() { s.Addresses = e.askAddresses(ask) })
	database, _ := ReadDatabase(ask, e.host.Store, e.host.Now)
	var err error
	if s.Services, err = e.Services(ask); err != nil {
		s.Unexamined = err.Error()
	}
	asking.Wait()
	s.Locations = e.locate(database, replication, s.Addresses)
	return s
}

// resolver returns a DNS lookup function that caches its results, and spends at most AskTimeout on all lookups together.
func resolver(ctx context.Context) func(string) []string {
	known, left := map[string][]string{}, AskTimeout
	return func(name string) []string {
		if _, asked := known[name]; !asked {
			began := time.Now()
			ctx, cancel := context.WithTimeout(ctx, left)
			defer cancel()
			known[name], _ = net.DefaultResolver.LookupHost(ctx, name) // The error is ignored: without addresses, machines are compared only by name.
			left -= time.Since(began)
		}
		return known[name]
	}
}

// Lose predicts what would happen if the named machines stopped now. A daemon and a host count as one machine if they
// share a name or an address.
func (s Survey) Lose(status health.ClusterStatus, v fsm.View, refs []string) (diagnosis.WhatIf, error) {
	var lost loss
	for _, ref := range refs {
		if err := s.addTo(&lost, ref, v); err != nil {
			return diagnosis.WhatIf{}, err
		}
	}
	w, err := Lose(status, v, lost.daemons)
	if err != nil {
		return w, err
	}
	slices.Sort(lost.hosts)
	lost.hosts = slices.Compact(lost.hosts)
	for _, name := range slices.Concat(lost.hosts, lost.servers) {
		if !slices.Contains(w.Lose, name) {
			w.Lose = append(w.Lose, name)
		}
	}
	w.Effects = &diagnosis.Effects{Unexamined: s.Unexamined, Unplaced: s.unplaced(v)}
	w.Effects.PostgreSQL, w.Effects.Store = s.effectsOf(lost.machines, v)
	if w.Effects.OneMachine = shareOneMachine(v); w.Effects.OneMachine {
		for _, e := range []*diagnosis.Effect{&w.Effects.PostgreSQL, &w.Effects.Store} {
			if e.Impact == diagnosis.ImpactUnknown {
				*e = effect(diagnosis.ImpactNone, "it does not stop with a daemon's process")
			}
		}
	}
	if s.Unexamined != noPostgres {
		w.Effects.Replication = &diagnosis.Replication{
			Streaming: s.Standbys.Count, Missing: s.Standbys.Missing, LosesPrimary: s.isOn(lost.machines, s.Primary, v),
		}
	}
	if lost.hosts != nil {
		w.Effects.Environments = s.Services.Without(lost.hosts)
	}
	return w, nil
}

// shareOneMachine reports whether there are several daemons, which all reach each other on loopback addresses.
func shareOneMachine(v fsm.View) bool {
	isElsewhere := func(m fsm.Member) bool { return !isLoopback(addressOf(m)) }
	return len(v.Members) > 1 && !slices.ContainsFunc(v.Members, isElsewhere)
}

// loss lists the lost machines, and the names of what runs on them.
type loss struct {
	machines                []machine
	daemons, hosts, servers []string
}

// addTo adds the machine that ref names to a loss, with its daemon and its hosts.
func (s Survey) addTo(lost *loss, ref string, v fsm.View) error {
	var m machine
	address, isHost := s.Services.Hosts[ref]
	member, err := membership.Resolve(v, ref)
	switch {
	case isHost:
		m = newMachine(ref, address)
	case err == nil:
		m = s.daemonMachine(member)
		lost.daemons = append(lost.daemons, ref)
	case s.hasServer(ref) || slices.Contains(s.unplaced(v), ref) || s.Addresses.owners(ref) == 1:
		m = newMachine(ref, ref)
		lost.servers = append(lost.servers, ref)
	default:
		return err
	}
	namesDaemon := !isHost && err == nil
	if !namesDaemon {
		s.addDaemons(lost, &m, v)
	}
	hasHost := false
	for _, name := range slices.Sorted(maps.Keys(s.Services.Hosts)) {
		if host := newMachine(name, s.Services.Hosts[name]); s.same(m, host) {
			m.absorb(host)
			lost.hosts = append(lost.hosts, name)
			hasHost = true
		}
	}
	// Two daemons that share only an address are lost separately, as in a fleet that is tried out on one machine.
	if hasHost {
		s.addDaemons(lost, &m, v)
	}
	lost.machines = append(lost.machines, m)
	return nil
}

// addDaemons adds the daemons that run on the machine m to a loss, and their addresses to m.
func (s Survey) addDaemons(lost *loss, m *machine, v fsm.View) {
	for _, member := range v.Members {
		if daemon := s.daemonMachine(member); s.same(*m, daemon) {
			m.absorb(daemon)
			lost.daemons = append(lost.daemons, member.Node.String())
		}
	}
}

// effectsOf predicts how the loss of machines affects PostgreSQL and the artifact store.
func (s Survey) effectsOf(lost []machine, v fsm.View) (postgres, artifacts diagnosis.Effect) {
	isLost := func(location string) bool { return s.isOn(lost, location, v) }
	doubt := func(predicted diagnosis.Effect, locations ...string) diagnosis.Effect {
		i := slices.IndexFunc(locations, func(location string) bool { return s.mayBeOn(lost, location, v) })
		if i < 0 || predicted.Impact == diagnosis.ImpactDown {
			return predicted
		}
		return effect(diagnosis.ImpactUnknown, "the daemons cannot tell which machine has its address "+locations[i])
	}
	return doubt(s.postgresWithout(isLost), s.postgresServers()...), doubt(s.storeWithout(isLost), s.Store)
}
