// This file tests the advice of run why.

package runcmd

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/model"
	schedulermodel "github.com/forgeyard/forgeyard/roles/scheduler/model"
)

func TestWhyAdvisesOnlyWhatTheClosestAgentLacks(t *testing.T) {
	required := []string{
		model.FeatureSecrets, model.FeatureContainers, model.FeatureServices, model.FeatureImages,
		model.FeatureOutputs, model.FeatureCaches, model.FeatureBases, model.FeatureStoredSecrets,
	}
	for missing, want := range map[string]string{
		model.FeatureSecrets:       "--secrets-dir",
		model.FeatureContainers:    "--container-runtime",
		model.FeatureServices:      "--container-runtime",
		model.FeatureImages:        "upgrade",
		model.FeatureOutputs:       "upgrade",
		model.FeatureCaches:        "upgrade",
		model.FeatureBases:         "upgrade",
		model.FeatureStoredSecrets: "upgrade",
	} {
		closest := schedulermodel.AgentFit{Agent: "agent-1", Missing: []string{missing}}
		reason := schedulermodel.Reason{Code: schedulermodel.WaitsForLabels, Agents: []schedulermodel.AgentFit{closest}}
		job := schedulermodel.JobWhy{Labels: required, Reasons: []schedulermodel.Reason{reason}}
		advice := fixes(job, schedulermodel.RoleState{})
		require.Len(t, advice, 1, missing)
		require.Contains(t, advice[0], want, missing)
	}
}
