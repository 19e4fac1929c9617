// This file tests the status's lines about alarms.

package servicecmd

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestAlarmIsNotExplainedByAnotherProblem(t *testing.T) {
	problems := []model.Problem{{Detail: "the disk is full"}, {Detail: "the last backup did not succeed"}}
	e := model.Environment{Health: &model.EnvironmentHealth{Alarms: []string{"backup"}, Problems: problems}}
	require.Equal(t, [][2]string{
		{"alarm", "open about its backup"},
		{"problem", "the disk is full"},
		{"problem", "the last backup did not succeed"},
	}, alarmFacts(e))
}
