// Package rules manages an environment's access rule and maintenance settings on a host. It stores them on disk, because a host must be
// able to boot without the daemons. If the latest order refers to rules that the host has not fetched yet, the proxy refuses all visitors.
package rules

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/front"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// Daemon fetches an environment's access rules from a daemon.
type Daemon interface {
	Rules(ctx context.Context, environment string) (wire.Rules, error)
}

// stored is the content of rules.json. Its format is persisted on hosts, so it must stay compatible.
type stored struct {
	// For is the digest of the access rules that the coordinator told the host to fetch. Rules has a
	// different digest if the rules changed again before the host fetched them.
	For   string     `json:"for"`
	Rules wire.Rules `json:"rules"`
}

// Set holds the rules that the proxy enforces for one environment. Only that environment's event loop may call its methods.
type Set struct {
	Environment string
	Folder      folder.Folder
	Loop        *eventloop.Loop
	Daemon      Daemon
	Proxy       *front.Front

	loaded   bool
	wanted   string
	have     stored
	newest   Newest
	fetching bool
	failures int
	retryAt  time.Time
	problem  string
}

// Sync makes the proxy enforce the access and maintenance rules that digest identifies; "" means no rules. If the host lacks those rules,
// Sync fetches them only if mayFetch is set. The parameter "newest" may hold newer rules that the host has kept, and those take precedence.
func (s *Set) Sync(digest string, newest Newest, mayFetch bool) {
	s.newest = newest
	if !s.loaded {
		s.loaded = true
		if text, err := os.ReadFile(s.Folder.Rules()); err != nil || json.Unmarshal(text, &s.have) != nil {
			s.have = stored{} // forget the rules, so that they are fetched again
		}
	}
	if digest != s.wanted {
		s.wanted, s.failures, s.retryAt, s.problem = digest, 0, time.Time{}, ""
	}
	switch {
	case digest == "" && s.have.For != "":
		s.have = stored{}
		_ = os.Remove(s.Folder.Rules()) // A leftover file is harmless, because it is used only if the keeper's saved state contains its digest.
	case digest == "", s.Enforced() == digest && s.problem == "":
	case mayFetch && !s.fetching && s.Loop.Due(s.retryAt):
		s.startFetch()
	}
	s.Proxy.SetRules(s.Environment, s.current())
}

func (s *Set) current() wire.Rules {
	if s.have.For != s.wanted {
		return wire.Rules{Unknown: true}
	}
	return s.newest.over(s.have.Rules)
}

// Follow returns an updated record of the newest access and maintenance rules. `ordered` has the rules' version numbers from the
// coordinator. Set `holds` if a database restore has lost this host's last rollout. The caller must save the result and pass it to Sync.
func (s *Set) Follow(ordered *wire.Editions, holds bool) Newest {
	return s.newest.follow(ordered, s.current(), holds)
}

// Kept lists the access and maintenance rules that the host has kept, because the coordinator has sent older ones.
func (s *Set) Kept() wire.KeptRules { return s.newest.differences(s.have.Rules) }

// Enforced returns the digest of the access and maintenance rules that the proxy enforces.
func (s *Set) Enforced() string { return s.current().Digest }

// InMaintenance reports whether visitors get the maintenance page.
func (s *Set) InMaintenance() bool { return s.current().Maintenance != nil }

// Blocked reports whether the host rejects all visitors because it has failed to fetch the access rules.
func (s *Set) Blocked() bool { return s.current().Unknown && s.problem != "" }

// Problem says why the rules could not be fetched or stored.
func (s *Set) Problem() string { return s.problem }

// startFetch fetches the environment's access rules from a daemon in the background. The request can block
// indefinitely while the host is disconnected, so it runs in a plain goroutine instead of an eventloop.Job.
func (s *Set) startFetch() {
	s.fetching = true
	asked := s.wanted
	s.Loop.Go(func() {
		fetched, err := s.Daemon.Rules(s.Loop.Context(), s.Environment)
		s.Loop.Post(func() {
			if s.fetching = false; asked != s.wanted {
				return
			}
			s.problem, s.retryAt = "", time.Now().Add(backoff.Delay(s.failures, 100*time.Millisecond, 30*time.Second))
			s.failures++
			if err != nil {
				s.problem = "its access rule or maintenance cannot be fetched: " + err.Error()
				return
			}
			s.have = stored{For: asked, Rules: fetched}
			text, _ := json.Marshal(s.have) // Marshal cannot fail for a value that was decoded from JSON
			if err := errors.Join(s.Folder.Create(), atomicfile.Write(s.Folder.Rules(), text, 0o600)); err != nil {
				s.problem = "the host cannot store its access rule or maintenance: " + err.Error()
			}
		})
	})
}
