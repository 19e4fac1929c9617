// This file tests the message that a restore drill (a practice restore) prints if it cannot drop its temporary database.

package setup

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
)

func TestRestoreDrillReportsWhatItCouldNotDropFromPostgres(t *testing.T) {
	drill, dropErr := Database{Name: "forgeyard_drill_1"}, errors.New("connection refused")
	for name, loadErr := range map[string]error{
		"loaded":      nil,
		"not loaded":  errDatabase.Because("the dump was not loaded").Hinted("fix the cause"),
		"interrupted": errDatabase.Wrap(context.Canceled, "the dump was not loaded"),
	} {
		t.Run(name, func(t *testing.T) {
			err := drill.leftBehind([]string{"forgeyard_owner", "forgeyard_app"}, loadErr, dropErr)
			require.NotErrorIs(t, err, context.Canceled, "the command line would print no hint")
			var printed *cluster.Error
			require.ErrorAs(t, err, &printed)
			require.Equal(t, "drop the database forgeyard_drill_1 and the roles forgeyard_owner, forgeyard_app yourself", printed.Hint)
			require.ErrorIs(t, printed, dropErr)
			if loadErr != nil {
				require.Contains(t, printed.Message, "the dump was not loaded")
			}
		})
	}
}
