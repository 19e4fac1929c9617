// This file tests what a failed rollout says about the environments that it uses.

package record

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestFailedRolloutReportsTheStateOfItsDependency(t *testing.T) {
	type fault func(db *Environment, s *Snapshot)
	secondCopy := func(db *Environment, s *Snapshot) {
		db.Home.Host, s.Hosts = "", append(s.Hosts, model.Host{Name: "web", Labels: []string{"db"}, Present: true})
	}
	for _, c := range []struct {
		want  string
		fault fault
	}{
		{"", func(*Environment, *Snapshot) {}},
		{"is stopped", func(db *Environment, _ *Snapshot) { db.Live = &Rollout{Action: model.Stop} }},
		{"has never been deployed", func(db *Environment, _ *Snapshot) { db.Live, db.Served = nil, nil }},
		{"is being restored", func(db *Environment, _ *Snapshot) { db.Running = &Rollout{Restore: &Restore{}} }},
		{"waits for a restore, because its data on db1", func(db *Environment, _ *Snapshot) { db.Reports["db1"] = wire.Report{Refusal: "empty"} }},
		{"waits for a restore, because its home db1 is gone", func(_ *Environment, s *Snapshot) { s.Hosts = nil }},
		{"runs on an absent host: db1", func(_ *Environment, s *Snapshot) { s.Hosts[0].Present = false }},
		{"is not healthy on db1", func(db *Environment, _ *Snapshot) { db.Reports["db1"] = wire.Report{Problem: "private output"} }},
		{"is not healthy on web", secondCopy},
		{"", func(db *Environment, s *Snapshot) {
			secondCopy(db, s)
			db.Reports = map[string]wire.Report{"web": {Healthy: true}}
		}},
	} {
		live := &Rollout{Selector: []string{"db"}}
		db := &Environment{Name: "db/production", Live: live, Served: live, Reports: map[string]wire.Report{"db1": {Healthy: true}}}
		db.Home.Host = "db1"
		s := Snapshot{Hosts: []model.Host{{Name: "db1", Labels: live.Selector, Present: true}}, UsedStates: map[string]*Environment{db.Name: db}}
		c.fault(db, &s)
		var failed Rollout
		failed.Revision.Uses, failed.Progress.Hosts = map[string]string{"db": db.Name, "again": db.Name}, []string{"web"}
		if c.want == "" {
			require.Empty(t, s.UsedOutages(&failed))
		} else {
			require.Regexp(t, "^; it uses db/production, which "+c.want+"[^;]*; see: forgeyard env status db/production$", s.UsedOutages(&failed))
		}
	}
}
