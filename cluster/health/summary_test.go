// This file tests that the summary names what does not work.

package health

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/fsm"
)

func TestSummaryNamesWhatDoesNotWork(t *testing.T) {
	lose := func(s *ClusterStatus, voters, unreachable int) {
		s.Headline, s.Quorum.Needed, s.Members = NoQuorum, voters/2+1, nil
		for i := range voters {
			m := MemberRow{Role: fsm.Voter, Health: MemberHealthy}
			if i < unreachable {
				m.Health = MemberUnreachable
			}
			s.Members = append(s.Members, m)
		}
	}
	for want, change := range map[string]func(*ClusterStatus){
		"^the fleet works; can lose 1 more voter$": func(s *ClusterStatus) { s.Headline = Healthy },

		"^the fleet works$": func(s *ClusterStatus) { s.Headline, s.Quorum.VotersTotal = Healthy, 1 },
		"^jobs still start": func(s *ClusterStatus) {
			s.PostgreSQL = PostgresStatus{Writable: []string{"a"}, Missing: []string{"b"}}
		},
		"^no known daemon can write": func(s *ClusterStatus) {
			s.PostgreSQL.Missing = []string{"a", "b"}
		},
		"^no daemon can": func(s *ClusterStatus) {
			s.PostgreSQL.Missing = []string{"a", "b", "c"}
		},
		"^in maintenance, every role stops": func(s *ClusterStatus) {
			s.Maintenance.State = fsm.FullMaintenance
		},
		"^in maintenance, no job starts": func(s *ClusterStatus) {
			s.Headline, s.Maintenance.State = Healthy, fsm.NoScheduling
		},
		"^nothing is deployed; can lose 1 more voter$": func(s *ClusterStatus) {
			s.RoleRows = []RoleRow{{Role: fsm.DeploymentCoordinator}, {Role: fsm.SchedulerLeader, Unregistered: true}}
		},
		"^c cannot reach the other daemons":      func(s *ClusterStatus) { lose(s, 3, 2) },
		"^no job starts and nothing is deployed": func(s *ClusterStatus) { lose(s, 2, 1) },
		"^cannot tell":                           func(s *ClusterStatus) { s.Headline = Unknown },
	} {
		s := ClusterStatus{Headline: Degraded, Members: make([]MemberRow, 3)}
		s.ObservedName, s.Quorum = "c", QuorumStatus{VotersTotal: 3, CanLose: 1}
		change(&s)
		require.Regexp(t, want, s.Summarize())
	}
}

func TestMaintenanceIsDescribedWithItsEndAndItsReason(t *testing.T) {
	m := MaintenanceStatus{State: fsm.NoScheduling, Reason: "new disks", Until: time.Unix(3600, 0)}
	require.Equal(t, "NoScheduling, until 1970-01-01 01:00:00 UTC: new disks", m.Describe())
	require.Equal(t, "Normal", MaintenanceStatus{State: fsm.Normal}.Describe())
}
