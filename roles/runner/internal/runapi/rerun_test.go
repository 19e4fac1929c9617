// This test checks which jobs a rerun repeats.

package runapi

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/model"
)

func TestRerunOfACancelledJobRepeatsItsCancelledDependencies(t *testing.T) {
	jobs := []model.JobSpec{{Name: "build"}, {Name: "test", Needs: []string{"build"}}, {Name: "ship", Needs: []string{"test"}}}
	results := []result{{Name: "build", State: model.JobSucceeded}, {Name: "test", State: model.JobCancelled}, {Name: "ship", State: model.JobCancelled}}
	repeated, err := repeatedJobs(jobs, results, model.Rerun{RerunRequest: model.RerunRequest{Jobs: []string{"ship"}}})
	require.NoError(t, err)
	require.Equal(t, map[string]bool{"test": true, "ship": true}, repeated)
}
