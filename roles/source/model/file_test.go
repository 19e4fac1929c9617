// This file tests which jobs of a build file run for a change.

package model

import (
	"testing"

	"github.com/stretchr/testify/require"

	runs "github.com/forgeyard/forgeyard/roles/runner/model"
)

func TestFilteringOutAJobAlsoSkipsItsOnFailureJobs(t *testing.T) {
	onMain := Filter{Branches: Patterns{"main"}}
	f := File{
		Run: runs.RunSpec{Jobs: []runs.JobSpec{
			{Name: "page", Needs: []string{"rollback"}},
			{Name: "test"},
			{Name: "deploy", Needs: []string{"test"}},
			{Name: "smoke", Needs: []string{"deploy"}},
			{Name: "rollback", Needs: []string{"deploy"}, When: runs.OnFailure},
			{Name: "tidy", After: []string{"rollback"}, When: runs.Always},
			{Name: "report", Needs: []string{"test", "deploy"}, When: runs.OnFailure},
			{Name: "alarm", When: runs.OnFailure},
			{Name: "escalate", After: []string{"alarm"}},
		}},
		Only: map[string]Filter{"deploy": onMain, "alarm": onMain},
	}
	require.Empty(t, f.Select(Change{Event: PushEvent, Ref: BranchRef("main")}).Left)
	require.Equal(t, []string{"page", "deploy", "rollback", "alarm", "escalate"}, f.Select(Change{Event: PushEvent, Ref: BranchRef("topic")}).Left)
}
