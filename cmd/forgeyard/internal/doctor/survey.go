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
	Services   diagnosis.Placement
	Unexamined string // the reason why the Services field is empty or incomplete
	// Resolve returns the IP addresses of a host name, or nothing.
	Resolve func(name string) []string
}

// Survey implements Source.
func (e *Examiner) Survey(ctx context.Context) Survey {
	s := Survey{Resolve: resolver(ctx)}
	if writable, _ := e.host.Store.Writable(); !writable {
		s.Locations = e.locate(DatabaseFacts{}, store.Replication{})
		s.Unexamined = noPostgres
		return s
	}
	ask, cancel := context.WithTimeout(ctx, 3*AskTimeout)
	defer cancel()
	// Query the PostgreSQL standbys in the background, because one that is powered off would use up the timeout of the other queries.
	var replication store.Replication
	var asking tasks.Children
	asking.Go(func() { replication = e.host.Store.Replication(ask) })
	database, _ := ReadDatabase(ask, e.host.Store, e.host.Now)
	var err error
	if s.Services, err = e.Services(ask); err != nil {
		s.Unexamined = err.Error()
	}
	asking.Wait()
	s.Locations = e.locate(database, replication)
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

// machines has the names and the addresses of some machines.
type machines struct{ names, addresses []string }

func (m *machines) add(name, address string) {
	m.names = append(m.names, name)
	if address != "" && !isLoopback(address) {
		m.addresses = append(m.addresses, address)
	}
}

func (m machines) has(name, address string) bool {
	return slices.Contains(m.names, name) || slices.Contains(m.addresses, address)
}

// Lose predicts what would happen if the named machines stopped now. A daemon and a host count as one machine if they share a name or an address.
func (s Survey) Lose(status health.ClusterStatus, v fsm.View, refs []string) (diagnosis.WhatIf, error) {
	var lost machines
	var daemons, hosts, servers []string
	for _, ref := range refs {
		if address, isHost := s.Services.Hosts[ref]; isHost {
			lost.add(ref, address)
			continue
		}
		m, err := membership.Resolve(v, ref)
		if err != nil && s.hasServer(ref) {
			lost.add(ref, ref)
			servers = append(servers, ref)
			continue
		}
		if err != nil {
			return diagnosis.WhatIf{}, err
		}
		lost.add(membership.Name(m), addressOf(m))
		daemons = append(daemons, ref)
	}
	for _, name := range slices.Sorted(maps.Keys(s.Services.Hosts)) {
		if address := s.Services.Hosts[name]; lost.has(name, address) {
			lost.add(name, address)
			hosts = append(hosts, name)
		}
	}
	for _, m := range v.Members {
		runsHere := func(host string) bool {
			return host == membership.Name(m) || lost.has("", addressOf(m)) && s.Services.Hosts[host] == addressOf(m)
		}
		if slices.ContainsFunc(hosts, runsHere) || slices.Contains(servers, addressOf(m)) {
			lost.add(membership.Name(m), addressOf(m))
			daemons = append(daemons, m.Node.String())
		}
	}
	w, err := Lose(status, v, daemons)
	if err != nil {
		return w, err
	}
	for _, name := range slices.Concat(hosts, servers) {
		if !slices.Contains(w.Lose, name) {
			w.Lose = append(w.Lose, name)
		}
	}
	isLost := func(location string) bool { return s.isOn(lost, location, v) }
	w.Effects = &diagnosis.Effects{PostgreSQL: s.postgresWithout(isLost), Store: s.storeWithout(isLost), Unexamined: s.Unexamined}
	if s.Unexamined != noPostgres {
		w.Effects.Replication = &diagnosis.Replication{Streaming: s.Standbys.Count, Missing: s.Standbys.Missing, LosesPrimary: isLost(s.Primary)}
	}
	if hosts != nil {
		w.Effects.Environments = s.Services.Without(hosts)
	}
	return w, nil
}

// isOn reports whether location refers to one of the machines in m. It compares names first, and uses DNS only if that is inconclusive.
func (s Survey) isOn(m machines, location string, v fsm.View) bool {
	if m.has(location, location) {
		return true
	}
	isOtherDaemon := slices.ContainsFunc(v.Members, func(d fsm.Member) bool { return membership.Name(d) == location })
	if location == "" || location == amazonS3 || isOtherDaemon {
		return false
	}
	return slices.ContainsFunc(m.addresses, func(address string) bool {
		return slices.ContainsFunc(s.Resolve(address), func(ip string) bool { return slices.Contains(s.Resolve(location), ip) })
	})
}
