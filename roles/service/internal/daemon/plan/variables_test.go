// This file tests that a queued rollout never starts with stale values if the environment's variables have changed since it was requested.

package plan

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestDeploymentWithStaleVariablesIsSuperseded(t *testing.T) {
	e := &record.Environment{Name: "shop/production", Variables: record.Variables{"MODE": {Value: "new"}}}
	e.Waiting = []record.Rollout{{Action: model.Deploy, State: model.Waiting, Overlay: record.Overlay{Variables: record.Variables{"MODE": {Value: "old"}}}}}
	step := Each(record.Snapshot{Environments: []*record.Environment{e}}, Term{})[0].Step()
	require.Len(t, step.Rollouts, 1)
	require.Equal(t, model.Superseded, step.Rollouts[0].State)
}
