// This file tests which notifications a recovery holds back, and which of them a chat never gets.

package notify

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/release/model"
)

func TestChatHearsOnlyWhatARecoveryHasNotSettled(t *testing.T) {
	var fresh []unsent
	add := func(kind model.News, subject string) {
		fresh = append(fresh, unsent{stored: stored{Message: model.Notification{Kind: kind, Subject: subject}}})
	}
	heard := func() (all []string) {
		for _, s := range ready(fresh) {
			if !s.IsCovered {
				all = append(all, string(s.Message.Kind)+" "+s.Message.Subject)
			}
		}
		return all
	}
	add(model.EnvironmentRestored, "earlier")
	add(model.FleetRestored, "fleet")
	add(model.TaskMended, "old")
	add(model.TaskFailed, "backup")
	add(model.TaskFailed, "invoices")
	add(model.EnvironmentRestored, "db")
	add(model.TaskMended, "backup")
	add(model.TaskFailed, "backup")

	fresh[1].IsUnfinished = true
	require.Equal(t, []string{"environment.restored earlier"}, heard())
	fresh[1].IsUnfinished = false
	require.Equal(t, []string{
		"environment.restored earlier", "fleet.restored fleet", "task.mended old", "task.failed invoices",
		"task.failed backup",
	}, heard())
}
