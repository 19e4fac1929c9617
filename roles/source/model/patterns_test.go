// These tests cover triggers written in the style of other CI systems. Each must mean the same here, or be refused with advice.

package model

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	runs "github.com/forgeyard/forgeyard/roles/runner/model"
)

func TestGlobPatternsFromOtherCISystemsWorkOrAreRefused(t *testing.T) {
	for _, c := range []struct{ pattern, in, out string }{
		{"**.py", "shop/cart/total.py", "total.pyc"}, {"**.py", "a.py", "a/py"}, {"**.py", "a/b.py", ""}, {"src/**.js", "src/a/b/c.js", "lib/a.js"},
		{"docs**", "docs/a/b", "a/docs"}, {"**/*.go", "a.go", "a.c"}, {"svc-*/", "svc-a/b/c", "lib/svc-a"}, {"**test**", "a/b/my_test/c", "a/b"},
	} {
		require.True(t, Patterns{c.pattern}.matchPath(c.in), c)
		require.False(t, Patterns{c.pattern}.matchPath(c.out), c)
	}
	require.True(t, Filter{Branches: Patterns{"refs/heads/release**"}}.allows(Change{Ref: BranchRef("release/1/x")}))
	require.False(t, RefPattern("branch:release**").Matches(BranchRef("release/1/x"), "main"), "no right grows")
	for advice, f := range map[string]Filter{
		"regular expression":     {Branches: Patterns{"/^release-.*$/"}},
		"write [0-9]* for":       {Tags: Patterns{"v[0-9]+.[0-9]+"}},
		"as a list":              {Branches: Patterns{"main, next"}},
		"wrong kind of ref":      {Branches: Patterns{"refs/tags/*"}},
		"on.pull_request":        {Events: []Event{PullEvent}, Branches: Patterns{"main"}},
		"never occurs with thes": {Events: []Event{PushEvent}, Tags: Patterns{"v*"}},
	} {
		require.ErrorContains(t, f.validate(), advice)
	}
}

func TestIneffectiveFilterPatternIsOnlyAWarning(t *testing.T) {
	for ref, on := range map[Ref]PushTrigger{
		BranchRef("main"):      {Branches: Patterns{"main"}, Tags: Patterns{"v[0-9]+.[0-9]+"}},
		BranchRef("next"):      {Branches: Patterns{"{next, main}"}},
		BranchRef("topic"):     {Branches: Patterns{"!/^wip-/"}},
		TagRef("v1.2+nightly"): {Tags: Patterns{"v[0-9].[0-9]+*"}},
	} {
		f := File{On: &Triggers{Push: &on}}
		require.NoError(t, f.Validate(), ref)
		require.Empty(t, f.On.refusal(Change{Event: ref.Event(), Ref: ref}), ref)
		require.Len(t, f.Warnings(), 1, ref)
	}
}

func TestCronMatchesEitherDayOfMonthOrDayOfWeek(t *testing.T) {
	thursday := time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	for line, day := range map[string]int{"0 4 3 * 1": 3, "0 4 20 * 1": 5, "0 4 * * 1": 5, "0 4 20 * *": 20, "0 4 */2 * 2": 13, "@weekly": 4} {
		next, err := Schedule{Cron: line}.Next(thursday)
		require.NoError(t, err)
		require.Equal(t, day, next.YearDay(), line)
	}
}

func TestReleaseEntriesOfOneProjectMustListTheSameFiles(t *testing.T) {
	check := func(second string, x, y Filter) error {
		return File{
			Run:     runs.RunSpec{Jobs: []runs.JobSpec{{Name: "b", Outputs: []runs.Output{{Name: "debug"}, {Name: "prod"}}}}},
			Release: []ReleaseSpec{{Project: "shop", Files: []string{"b/debug"}, Only: x}, {Project: "shop", Files: []string{second}, Only: y, Promote: "stable"}},
		}.Validate()
	}
	require.ErrorContains(t, check("b/prod", Filter{}, Filter{}), "release[1].files: one build would release shop twice, from b/debug and from b/prod")
	require.Error(t, check("b/prod", Filter{}, Filter{Branches: Patterns{"release/*"}}))
	require.NoError(t, check("b/debug", Filter{}, Filter{}))
	require.NoError(t, check("b/prod", Filter{Branches: Patterns{"main"}}, Filter{Tags: Patterns{"v*"}}))
}
