// Package domains keeps an environment's domain names and certificates. They are on disk with their keys, because a host must
// boot without the fleet.
package domains

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// Daemon fetches an environment's domains and certificates from a daemon.
type Daemon interface {
	Domains(ctx context.Context, environment string) (wire.Domains, error)
}

// Set is the domains of one environment. Only the environment's loop calls its methods.
type Set struct {
	Environment string
	Folder      folder.Folder
	Loop        *eventloop.Loop
	Daemon      Daemon
	Listeners   *Listeners
	Logger      *slog.Logger

	loaded    bool
	service   Service
	served    wire.Domains
	fetch     fetchState
	portError string
	delayed   bool // a port that the domains need is not open yet
}

// fetchState is the state of the host's requests to the daemon for the domains.
type fetchState struct {
	running  bool
	digest   string // digest identifies the domain configuration being fetched. The fields failures and retryAt apply only to that configuration.
	failures int
	retryAt  time.Time
	problem  string
}

// Order is the part of the coordinator's latest desired state that concerns the domains.
type Order struct {
	Digest  string // the digest of the environment's domains, or "" if it has none
	Holds   bool   // whether the host runs a revision that was lost in a database restore
	Leaving bool
}

type action int

const (
	keep action = iota
	remove
	fetchNew
	fetchAgain // Fetch again after the backoff.
)

// decide returns whether the host should keep its domain configuration, remove it or fetch a new one. It compares
// "served", the digest of the current configuration, with the order o. o is nil until the coordinator has sent an order.
func decide(o *Order, served string, f fetchState) action {
	switch {
	case o == nil || o.Holds && o.Digest == "":
		// Keep serving the domains if there is no order yet, or if a restored database has no record of the environment.
		return keep
	case o.Digest == "" || o.Leaving:
		return remove
	case f.running, o.Digest == served && f.problem == "":
		return keep
	case o.Digest != f.digest:
		return fetchNew
	}
	return fetchAgain
}

// Sync updates the served domains to match the coordinator's order o. It also opens the domains'
// ports, unless every service behind those ports is still starting.
func (s *Set) Sync(o *Order, service Service) {
	s.service = service
	if !s.loaded {
		s.loaded = true
		s.load()
	}
	switch decide(o, s.served.Digest, s.fetch) {
	case remove:
		s.fetch.problem = ""
		if s.served.Digest != "" {
			s.store(wire.Domains{})
		}
	case fetchNew:
		s.fetch.digest, s.fetch.failures = o.Digest, 0
		s.startFetch()
	case fetchAgain:
		if s.Loop.Due(s.fetch.retryAt) {
			s.startFetch()
		}
	}
	user := s.announce(s.served)
	delayed, err := s.Listeners.sync()
	s.portError, s.delayed = "", user != nil && slices.ContainsFunc(delayed, user.needs)
	if err != nil && user != nil {
		s.portError = err.Error()
	}
	if s.portError != "" || s.delayed {
		s.Loop.WakeAt(time.Now().Add(time.Second))
	}
}

// announce registers the environment as a user of the shared ports in s.Listeners, and returns the
// registration. If there are no domains, it unregisters the environment and returns nil.
func (s *Set) announce(domains wire.Domains) (user *portUser) {
	if domains.Digest != "" {
		user = &portUser{service: s.service, secure: slices.ContainsFunc(domains.List, func(d wire.Domain) bool { return d.TLS != model.TLSNone })}
	}
	s.Listeners.setUser(s.Environment, user)
	return user
}

// Has reports whether this host serves any of the environment's domains.
func (s *Set) Has() bool { return s.served.Digest != "" }

// Targets returns the sorted names of the environments to which the domains' routes lead.
func (s *Set) Targets() []string { return slices.Compact(slices.Sorted(maps.Values(s.served.Routes))) }

// Reachable reports whether the host has domains of the environment, and their ports are open.
func (s *Set) Reachable() bool { return s.Has() && s.portError == "" && !s.delayed }

// Report returns the digest of the served domains, or else the problem that prevents the host from serving them.
func (s *Set) Report() (digest, problem string) {
	// Do not report the domains as served while a public port is closed, because a certificate authority could not reach the host to validate them.
	if problem = cmp.Or(s.portError, s.fetch.problem); problem != "" || s.delayed {
		return "", problem
	}
	return s.served.Digest, ""
}

// Newer returns the space-separated domains whose certificates on this host are newer than those in the database.
func (s *Set) Newer() string {
	var names []string
	for _, d := range s.served.List {
		if d.Newer {
			names = append(names, d.Name)
		}
	}
	return strings.Join(names, " ")
}

// Close stops serving the domains, but leaves them and their certificates on disk.
func (s *Set) Close() {
	s.announce(wire.Domains{})
	if s.served.Digest != "" {
		s.Listeners.Proxy.SetDomains(s.Environment, wire.Domains{})
		_, _ = s.Listeners.sync() // The error is ignored here, because the environments that need a listener report it.
	}
}

func (s *Set) load() {
	text, err := os.ReadFile(s.Folder.Domains())
	if err == nil && json.Unmarshal(text, &s.served) != nil { // Do not pass on the JSON decoder's error, because it could quote a private key.
		s.served, err = wire.Domains{}, errors.New("the file is damaged")
	}
	if err == nil {
		s.Listeners.Proxy.SetDomains(s.Environment, s.served)
	} else if !errors.Is(err, fs.ErrNotExist) {
		s.Logger.Error("the stored domains cannot be read; waiting for the coordinator to send the desired state", "err", err)
	}
}

// startFetch requests the domains in the background. It does not use an eventloop.Job, because the request blocks for as
// long as the link is disconnected.
func (s *Set) startFetch() {
	f := &s.fetch
	f.running = true
	s.Loop.Go(func() {
		fetched, err := s.Daemon.Domains(s.Loop.Context(), s.Environment)
		s.Loop.Post(func() {
			f.running, f.problem, f.retryAt = false, "", time.Now().Add(backoff.Delay(f.failures, 100*time.Millisecond, 30*time.Second))
			f.failures++
			if err != nil {
				f.problem = "its domains cannot be fetched: " + err.Error()
			} else {
				s.store(merge(s.served, fetched, time.Now()))
			}
		})
	})
}

// store saves and serves the domains. They are served even if saving fails.
func (s *Set) store(next wire.Domains) {
	s.served = next
	s.announce(next) // announce first, or another environment could open the shared ports too early for the new domains
	s.Listeners.Proxy.SetDomains(s.Environment, next)
	var err error
	if file := s.Folder.Domains(); next.Digest == "" {
		err = os.RemoveAll(file)
	} else {
		text, _ := json.Marshal(next) // Marshal cannot fail for a value that was decoded from JSON
		err = errors.Join(s.Folder.Create(), atomicfile.Write(file, text, 0o600))
	}
	if err != nil {
		s.fetch.problem = "the host cannot store its domains: " + err.Error()
	}
}
