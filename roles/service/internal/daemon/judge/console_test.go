// This file tests how the status of the console's public domain is determined.

package judge

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestConsoleIsReadyOnlyIfAVisitorWouldReachADaemon(t *testing.T) {
	const name = "console.example.org"
	portTaken := wire.Report{DomainProblem: "the port is in use"}
	hosts := []model.Host{{Name: "a", Present: true}, {Name: "b", Present: true}}
	for title, c := range map[string]struct {
		change func(s *record.Snapshot, d *record.Domain)
		want   model.DomainState
	}{
		"all is well":               {func(*record.Snapshot, *record.Domain) {}, model.DomainReady},
		"no daemon has registered":  {func(_ *record.Snapshot, d *record.Domain) { d.Daemons = nil }, model.DomainWaiting},
		"the name is not stored":    {func(s *record.Snapshot, _ *record.Domain) { s.Console = nil }, model.DomainWaiting},
		"no host can serve it":      {func(s *record.Snapshot, _ *record.Domain) { s.Console.Orders = nil }, model.DomainFailing},
		"a host is behind":          {func(s *record.Snapshot, _ *record.Domain) { s.Console.Reports["b"] = wire.Report{} }, model.DomainWaiting},
		"one host's port is in use": {func(s *record.Snapshot, _ *record.Domain) { s.Console.Reports["b"] = portTaken }, model.DomainReady},
		"each host's port is in use": {
			func(s *record.Snapshot, _ *record.Domain) {
				s.Console.Reports["a"], s.Console.Reports["b"] = portTaken, portTaken
			}, model.DomainFailing,
		},
	} {
		now := time.Now()
		domains := []record.Domain{{
			Name: name, Environment: wire.ConsoleSite, TLS: model.TLSAuto, Since: now.Add(-time.Hour), Daemons: []wire.Daemon{{Node: "node"}},
			Certificate: &model.Certificate{NotBefore: now.Add(-time.Hour), NotAfter: now.AddDate(0, 3, 0)},
		}}
		current := wire.Report{Domains: record.DigestOf(domains)}
		s := record.Snapshot{Now: now, Hosts: hosts, Console: &record.Environment{
			Name: wire.ConsoleSite, Domains: domains, Orders: map[string]record.Order{"a": {}, "b": {}},
			Reports: map[string]wire.Report{"a": current, "b": current},
		}}
		c.change(&s, &domains[0])
		require.Equal(t, c.want, Console(s, name).State, title)
	}
}
