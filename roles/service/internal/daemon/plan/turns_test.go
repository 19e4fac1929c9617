// This file tests how many backups a host is offered at once.

package plan

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestHostIsOfferedOnlyAFewBackupsAtOnce(t *testing.T) {
	for name, c := range map[string]struct {
		change func(s *record.Snapshot)
		want   []int
	}{
		"five are due": {func(*record.Snapshot) {}, []int{0, 1}},
		"a later one is running": {func(s *record.Snapshot) {
			running := &s.Environments[4].Commands[0]
			running.State, running.Host, running.LeaseUntil = model.CommandRunning, "web1", new(noon.Add(time.Hour))
		}, []int{0, 4}},
		"the first has ended":  {func(s *record.Snapshot) { s.Environments[0].Commands = nil }, []int{1, 2}},
		"one has another home": {func(s *record.Snapshot) { s.Environments[3].Home.Host = "web2" }, []int{0, 1, 3}},
		"a person has asked for one": {
			func(s *record.Snapshot) { s.Environments[3].Commands[0].DueAt = nil }, []int{0, 1, 3},
		},
		"a migration waits for one": {func(s *record.Snapshot) {
			s.BackupSources = map[string]record.BackupSource{"next": {Environment: s.Environments[4]}}
		}, []int{0, 1, 4}},
		"one is about to be missed": {func(s *record.Snapshot) {
			s.Environments[2].Commands[0].RequestedAt = noon.Add(-turnPatience)
		}, []int{0, 1, 2}},
	} {
		t.Run(name, func(t *testing.T) {
			first := newTestPlanner()
			s := first.snapshot
			for n := range 5 {
				e := newTestPlanner().Environment
				e.Name, e.Served, e.Settings.Backup = fmt.Sprintf("site%d/production", n), e.Live, &model.Backup{}
				e.Home.Host, e.Home.Number = "web1", 1
				due := model.Command{Task: model.BackupTask, State: model.CommandWaiting}
				due.DueAt, due.RequestedAt = &noon, noon
				e.Commands = []record.Command{{Command: due, Ordinal: int64(n)}}
				s.Environments = append(s.Environments, e)
			}
			c.change(&s)
			var offered []int
			for n, p := range Each(s, first.term) {
				if p.CommandChanges(); len(p.Commands) > 0 && p.Commands[0].Host != "" {
					offered = append(offered, n)
				}
			}
			require.Equal(t, c.want, offered)
		})
	}
}
