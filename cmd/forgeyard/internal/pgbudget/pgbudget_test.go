// This file tests the advice about connections for PostgreSQL servers of several sizes.

package pgbudget

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestConnectionShortageAdviceSaysWhichLimitToChange(t *testing.T) {
	for budget, want := range map[Budget]string{
		{Available: 97, Daemons: 3, PerDaemon: 25}: "",
		{Available: 22, Daemons: 1, PerDaemon: 22}: "",
		{Available: 22, Daemons: 1, PerDaemon: 25}: "^set postgres.connections to 22 or less, or raise .* by 3$",
		{Available: 47, Daemons: 3, PerDaemon: 25}: "^set postgres.connections to 15 or less",
		{Available: 22, Daemons: 3, PerDaemon: 25}: "^raise max_connections.* by 53; .* they need 36 in all$",
		{Available: 22, Daemons: 3, PerDaemon: 12}: "^raise max_connections.* by 14$",
		{Available: 0, Daemons: 3, PerDaemon: 7}:   "^raise max_connections.* by 21$",
	} {
		require.Equal(t, want != "", budget.Short(), budget)
		if budget.Short() {
			require.Regexp(t, want, budget.Advice())
		}
	}
}
