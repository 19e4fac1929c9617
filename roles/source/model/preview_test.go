// This file tests which builds get a preview.

package model

import (
	"testing"

	"github.com/stretchr/testify/require"

	runs "github.com/forgeyard/forgeyard/roles/runner/model"
)

func TestOnlyAPullRequestOfTheRepositoryItselfGetsAPreview(t *testing.T) {
	f := File{
		Run:     runs.RunSpec{Jobs: []runs.JobSpec{{Name: "build"}}},
		Release: []ReleaseSpec{{Project: "shop", Files: []string{"build/app"}, Promote: "stable"}},
	}
	plan := func(ref Ref, pull *PullRequest, project string) (Plan, []string) {
		b := Build{Event: ref.Event(), Ref: ref, PullRequest: pull}
		return NewPlan(b, "", f, f.Select(Change{Event: b.Event, Ref: ref}), Rights{Previews: project}, "main")
	}
	own, warnings := plan(PullRef(7), &PullRequest{Number: 7}, "shop")
	require.Equal(t, &ReleaseSpec{Project: "shop", Files: []string{"build/app"}}, own.Preview)
	require.Empty(t, own.Releases)
	require.Empty(t, warnings)

	fork, _ := plan(PullRef(7), &PullRequest{Number: 7, Fork: true}, "shop")
	withoutRight, _ := plan(PullRef(7), &PullRequest{Number: 7}, "")
	branch, _ := plan(BranchRef("fix"), nil, "shop")
	other, warnings := plan(PullRef(7), &PullRequest{Number: 7}, "blog")
	for _, p := range []Plan{fork, withoutRight, branch, other} {
		require.Nil(t, p.Preview)
	}
	require.Len(t, warnings, 1)
}
