// This file tests that the tables of the audit log and the cluster history still show each entry's reason in a narrow terminal.

package cli

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/model"
)

func TestNarrowTablesStillShowReasons(t *testing.T) {
	t.Parallel()
	const reason = "the kernel update of the second rack, as planned"
	endpoints := []string{fleet{
		"GET /v1/cluster/audit": model.AuditList{Entries: []model.AuditEntry{
			{Seq: 1, At: when(), Actor: "token:release-manager", Action: "cluster.transfer-leader", Target: "node-b", Outcome: "accepted", Detail: reason},
		}},
		"GET /v1/cluster/history": diagnosis.History{Changes: []diagnosis.Change{{At: when(), Subject: "role/SchedulerLeader", To: "node-b", Reason: reason}}},
	}.serve(t)}
	for _, command := range [][]string{{"audit", "list"}, {"cluster", "history"}} {
		narrow := invoke(t, endpoints, at(80), command...).out.String()
		require.Contains(t, narrow, "node-b")
		require.Regexp(t, `\n    .*`+reason+`\n`, narrow)
		wide := invoke(t, endpoints, at(200), command...).out.String()
		require.Contains(t, wide, reason)
		require.NotContains(t, wide, "\n    ", "what fits is not repeated")
	}
}
