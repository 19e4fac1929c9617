// This file tests the names under which a rollout plan shows each kind of service.

package api

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestPlanDescribesAServiceByItsProtocol(t *testing.T) {
	run := []string{"./serve"}
	for want, r := range map[string]model.Revision{
		"http":   {Listen: ":80", Service: model.Service{Run: run}},
		"tcp":    {Listen: ":5432", Service: model.Service{Run: run, Protocol: model.ProtocolTCP}},
		"h2c":    {Listen: ":80", Service: model.Service{Processes: map[string]model.Process{model.Web: {Run: run, Protocol: model.ProtocolH2C}}}},
		"worker": {Service: model.Service{Run: run}},
		"files":  {},
	} {
		require.Equal(t, want, kindOf(r))
	}
}
