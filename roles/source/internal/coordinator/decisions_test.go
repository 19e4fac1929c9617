// This file tests the coordinator's decisions that need neither a database nor a forge.

package coordinator

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/source/internal/git"
	"github.com/forgeyard/forgeyard/roles/source/model"
)

func TestChangedRefsAreDetected(t *testing.T) {
	const main, topic, pull = "refs/heads/main", "refs/heads/topic", "refs/pull/1/head"
	request := func(target string) head {
		return head{Ref: pull, Commit: "b", Pull: &model.PullRequest{Target: target}}
	}
	stored := heads{main: {Ref: main, Commit: "a"}, pull: request("main")}
	for name, c := range map[string]struct {
		now  heads
		want []model.Ref
	}{
		"nothing":                     {stored, nil},
		"a deleted ref":               {heads{main: stored[main]}, nil},
		"a push and a new branch":     {headsOf(map[model.Ref]string{topic: "a", main: "c"}), []model.Ref{main, topic}},
		"a pull request's new target": {heads{pull: request("release")}, []model.Ref{pull}},
	} {
		var moved []model.Ref
		for _, h := range c.now.moved(stored) {
			moved = append(moved, h.Ref)
		}
		assert.Equal(t, c.want, moved, name)
	}
}

func TestBuildResultIsComputedFromTheStatesOfItsJobs(t *testing.T) {
	passed, failed := job{Name: "lint", State: runs.JobSucceeded}, job{Name: "test", State: runs.JobFailed}
	cancelled := job{Name: "image", State: runs.JobCancelled, Reason: "by operator"}
	for name, c := range map[string]struct {
		jobs []job
		want ending
	}{
		"all succeed":            {[]job{passed}, ending{state: model.Succeeded}},
		"an allowed failure":     {[]job{passed, {State: runs.JobFailed, AllowFailure: true}}, ending{state: model.Succeeded}},
		"a cancelled job":        {[]job{cancelled, passed}, ending{model.Cancelled, "job image: by operator"}},
		"a failure counts first": {[]job{failed, cancelled}, ending{model.Failed, "failed: test"}},
		"no jobs":                {nil, ending{model.Failed, "its run is gone"}},
	} {
		assert.Equal(t, c.want, resultOf(c.jobs), name)
	}
}

func TestCancelledDeclinedAndSupersededBuildsEndWithAReason(t *testing.T) {
	for name, c := range map[string]struct {
		build build
		want  *ending
	}{
		"nobody has asked":     {build{State: model.Running}, nil},
		"before its approval":  {build{State: model.Waiting, CancelledBy: "operator"}, &ending{model.Declined, "declined by operator"}},
		"a person comes first": {build{State: model.Running, CancelledBy: "operator", Superseded: "by #2"}, &ending{model.Cancelled, "cancelled by operator"}},
		"a removed repository": {build{Removed: true}, &ending{model.Cancelled, "the repository was removed"}},
		"a newer push":         {build{Superseded: "by #2"}, &ending{model.Superseded, "by #2"}},
	} {
		assert.Equal(t, c.want, c.build.stop(), name)
	}
}

func TestCoordinatorDetectsRightsRevokedAfterPlanning(t *testing.T) {
	plan := model.Plan{Run: runs.RunSpec{Jobs: []runs.JobSpec{{Secrets: []string{"TOKEN"}}}}}
	only := func(name string) model.Rights {
		return model.Rights{Secrets: []model.SecretRight{{Refs: model.DefaultBranch, Names: []string{name}}}}
	}
	for name, c := range map[string]struct {
		rights model.Rights
		want   string
	}{
		"the default rights":  {model.DefaultRights(), ""},
		"only that secret":    {only("TOKEN"), ""},
		"only another secret": {only("KEY"), "main lost its right to the secret TOKEN"},
		"no secrets":          {model.Rights{}, "main lost its right to secrets"},
		"another pool":        {model.Rights{Pool: "other"}, "the repository's pool was changed"},
	} {
		err := build{Ref: model.BranchRef("main"), DefaultBranch: "main", Rights: c.rights}.withdrawn(plan)
		if c.want == "" {
			assert.NoError(t, err, name)
		} else {
			assert.ErrorContains(t, err, c.want, name)
		}
	}
}

func TestBuildGivesUpOnlyOnCommitsThatStayUnavailable(t *testing.T) {
	for name, c := range map[string]struct {
		err  error
		age  time.Duration
		want bool
	}{
		"the forge is down for a day":    {errors.New("connection refused"), 24 * time.Hour, false},
		"the commit has not arrived yet": {git.ErrNoCommit, commitGrace, false},
		"the commit never arrives":       {git.ErrNoCommit, 2 * commitGrace, true},
		"a submodule is briefly down":    {errSubmodule, 2 * commitGrace, false},
		"a submodule stays down":         {errSubmodule, 2 * submoduleGrace, true},
		"a submodule lacks the commit":   {fmt.Errorf("%w: %w", errSubmodule, git.ErrNoCommit), 2 * commitGrace, true},
	} {
		assert.Equal(t, c.want, givesUp(c.err, c.age), name)
	}
}

func TestJobResultMapsToACommitStatus(t *testing.T) {
	for name, c := range map[string]struct {
		job     job
		passing bool
		want    model.StatusState
	}{
		"succeeded":               {job{State: runs.JobSucceeded}, false, model.StatusSuccess},
		"failed":                  {job{State: runs.JobFailed}, false, model.StatusFailure},
		"allowed to fail":         {job{State: runs.JobFailed, AllowFailure: true}, true, model.StatusSuccess},
		"skipped by a condition":  {job{State: runs.JobSkipped}, true, model.StatusSuccess},
		"skipped after a failure": {job{State: runs.JobSkipped}, false, model.StatusError},
		"cancelled":               {job{State: runs.JobCancelled}, true, model.StatusError},
	} {
		assert.Equal(t, c.want, build{}.endedJobStatus(c.job, c.passing).State, name)
	}
}

func TestStatusDescriptionsFitTheForgesLengthLimit(t *testing.T) {
	for text, want := range map[string]string{
		"two\nlines":             "#7 two lines",
		"shipped \U0001F680":     "#7 shipped ?",
		strings.Repeat("é", 200): "#7 " + strings.Repeat("é", maxDescription-4) + "…",
	} {
		assert.Equal(t, want, build{Number: 7}.describe(text))
	}
}
