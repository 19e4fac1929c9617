// This file holds the desired routing table, and the totals of what the proxies have reported.

package front

import (
	"reflect"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// state holds the desired routing table and the counters that the proxies report. It has its own
// mutex, because counters arrive while the Front is waiting for a proxy to acknowledge a message.
type state struct {
	mu           sync.Mutex
	environments map[string]*environment
	host         routes.HostState
	visits       routes.Visits
	lastCheck    time.Time

	refusedHeaders Refusals
	refused        chan struct{}
}

type environment struct {
	entry    routes.Entry
	backend  *Backend // the process at entry.Backend, or nil
	traffic  wire.Traffic
	backlog  routes.Backlog
	recorded chan struct{}

	refusedClients Refusals
}

// environment returns the named environment, and creates it if necessary. The caller holds the mutex.
func (s *state) environment(name string) *environment {
	if s.environments[name] == nil {
		s.environments[name] = &environment{recorded: make(chan struct{}, 1)}
	}
	return s.environments[name]
}

func (s *state) snapshot() (routes.Table, routes.HostState) {
	s.mu.Lock()
	defer s.mu.Unlock()
	table := routes.Table{}
	for name, e := range s.environments {
		table[name] = e.entry
	}
	return table, s.host
}

func (s *state) addUsage(u routes.Usage) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.visits.Add(u.Visits)
	s.refusedHeaders.add(u.Visits.RefusedHeaders, s.refused)
	if u.Visits.Checks > 0 {
		s.lastCheck = time.Now()
	}
	e := s.environments[u.Environment]
	if e == nil {
		return
	}
	e.traffic.Add(u.Traffic)
	e.refusedClients.add(u.Refused, s.refused)
	if e.backend != nil && e.backend.address == u.Backend {
		e.backend.add(u.Outcomes)
	}
	if len(u.Record.Requests)+len(u.Record.Notes) > 0 {
		e.backlog.Add(u.Record)
		select {
		case e.recorded <- struct{}{}:
		default:
		}
	}
}

// replace sets a field, and reports whether that has changed it.
func replace[T any](field *T, value T) bool {
	changed := !reflect.DeepEqual(*field, value)
	*field = value
	return changed
}

// SetRoute replaces an environment's process and its route in one step. The backend is nil if there is no process.
func (f *Front) SetRoute(environment string, b *Backend, route routes.Route) {
	f.update(func(s *state) bool {
		e := s.environment(environment)
		switched := e.backend != b
		e.backend, e.entry.Backend = b, ""
		if b != nil {
			e.entry.Backend = b.address
		}
		return replace(&e.entry.Route, route) || switched
	})
}

// SetRules replaces an environment's access rule and the settings of its maintenance page.
func (f *Front) SetRules(environment string, rules wire.Rules) {
	f.update(func(s *state) bool { return replace(&s.environment(environment).entry.Rules, rules) })
}

// SetClosed changes which of an environment's requests are refused because its data is about to be replaced.
func (f *Front) SetClosed(environment string, closed routes.Closed) {
	f.update(func(s *state) bool { return replace(&s.environment(environment).entry.Closed, closed) })
}

// SetDomains replaces an environment's domains and their routes in one step. The caller must not change them later.
func (f *Front) SetDomains(environment string, domains wire.Domains) {
	f.update(func(s *state) bool {
		entry := &s.environment(environment).entry
		rerouted := replace(&entry.Paths, domains.Routes)
		return replace(&entry.Domains, domains.List) || rerouted
	})
}

// SetReadiness changes the answer to a balancer's checks.
func (f *Front) SetReadiness(r routes.Readiness) {
	f.update(func(s *state) bool { return replace(&s.host.Readiness, r) })
}

// SetBalancers replaces the addresses of the trusted load balancers. If an entry is invalid, it returns an error and changes nothing.
func (f *Front) SetBalancers(b model.Balancers) error {
	if _, err := b.TrustedRanges(); err != nil {
		return err
	}
	if _, err := b.ProxyProtocolRanges(); err != nil {
		return err
	}
	f.update(func(s *state) bool { return replace(&s.host.Balancers, b) })
	return nil
}

// SetRelay replaces the table of the other hosts and their sites.
func (f *Front) SetRelay(r routes.Relay) {
	f.update(func(s *state) bool { return replace(&s.host.Relay, r) })
}

// RelayPorts reports which of the shared ports the other hosts' sites need. A host without a domain of its own needs
// none, unless its directory says so.
func (f *Front) RelayPorts() map[routes.PortName]bool {
	hasDomains := f.NeededPorts()[routes.HTTPPort]
	f.state.mu.Lock()
	defer f.state.mu.Unlock()
	needed, relay := map[routes.PortName]bool{}, f.state.host.Relay
	for _, site := range relay.Sites {
		if hasDomains || relay.Open {
			needed[routes.HTTPPort] = true
			needed[routes.HTTPSPort] = needed[routes.HTTPSPort] || site.Secure
		}
	}
	return needed
}

// NeededPorts reports whether the current domains need the shared HTTP port and the shared HTTPS port.
func (f *Front) NeededPorts() map[routes.PortName]bool {
	f.state.mu.Lock()
	defer f.state.mu.Unlock()
	needed := map[routes.PortName]bool{}
	for _, e := range f.state.environments {
		for _, d := range e.entry.Domains {
			needed[routes.HTTPPort] = true
			needed[routes.HTTPSPort] = needed[routes.HTTPSPort] || d.TLS != model.TLSNone
		}
	}
	return needed
}

// Balanced reports whether a balancer has checked the host recently.
func (f *Front) Balanced() bool {
	f.state.mu.Lock()
	defer f.state.mu.Unlock()
	return time.Since(f.state.lastCheck) <= routes.BalancedFor
}

// Visits returns the totals of requests and balancer checks so far.
func (f *Front) Visits() routes.Visits {
	f.state.mu.Lock()
	defer f.state.mu.Unlock()
	return f.state.visits
}

// TakeTraffic returns the counts of the environments that had requests, and resets them.
func (f *Front) TakeTraffic() map[string]wire.Traffic {
	f.state.mu.Lock()
	defer f.state.mu.Unlock()
	all := map[string]wire.Traffic{}
	for name, e := range f.state.environments {
		if e.traffic != (wire.Traffic{}) {
			all[name], e.traffic = e.traffic, wire.Traffic{}
		}
	}
	return all
}

// Recorded returns a channel that receives a signal when TakeRecords may have new log lines to return.
func (f *Front) Recorded(environment string) <-chan struct{} {
	f.state.mu.Lock()
	defer f.state.mu.Unlock()
	return f.state.environment(environment).recorded
}

// TakeRecords removes and returns the log lines of an environment.
func (f *Front) TakeRecords(environment string) []routes.Record {
	f.state.mu.Lock()
	defer f.state.mu.Unlock()
	e := f.state.environment(environment)
	return e.backlog.Take(e.entry.Version)
}
