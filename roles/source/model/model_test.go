// These tests cover release versions, the order of tags, ref patterns and the times of schedules.

package model

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	release "github.com/forgeyard/forgeyard/roles/release/model"
)

func TestEveryGitRefYieldsAValidReleaseVersion(t *testing.T) {
	const commit = "1a2b3c4d5e"
	for ref, want := range map[Ref]string{
		TagRef("v1.4.0"): "1.4.0", TagRef("vendor/1"): "vendor-1", TagRef("-ü"): "build.7-1a2b3c4", BranchRef("Feature/Ä b"): "feature-b.7-1a2b3c4",
		BranchRef("日本"): "build.7-1a2b3c4", BranchRef(strings.Repeat("x", 300)): strings.Repeat("x", 63) + ".7-1a2b3c4",
	} {
		require.Equal(t, want, ref.Version(7, commit))
		require.NoError(t, release.CheckVersion(want))
	}
}

func TestTagsSortInVersionOrder(t *testing.T) {
	tags := []string{"v0.9", "v1.0.0-alpha", "v1.0.0-rc.2", "1.0.0-rc.10", "v1.0.0", "v1.0.1", "v1.9.0", "v1.10.0", "release-2", "2026.01.02"}
	require.True(t, slices.IsSortedFunc(tags, func(a, b string) int { return strings.Compare(TagRef(a).TagRank(), TagRef(b).TagRank()) }))
	require.Equal(t, TagRef("v1.4").TagRank(), TagRef("1.4.0+build5").TagRank())
	require.Empty(t, TagRef("latest").TagRank()+BranchRef("v2").TagRank())
}

func TestRefPatternMatchesBranchesOrTagsButNeverBoth(t *testing.T) {
	refs := []Ref{BranchRef("main"), TagRef("main"), BranchRef("v1"), TagRef("v1"), BranchRef("release/1/x"), PullRef(1)}
	for text, want := range map[string][]Ref{
		"main": {refs[0]}, "default-branch": {refs[0]}, "v*": {refs[3]}, "branch:v*": {refs[2]}, "refs/tags/main": {refs[1]}, "release/*": {}, "**": {refs[0], refs[2], refs[4]},
	} {
		require.Equal(t, want, slices.DeleteFunc(slices.Clone(refs), func(r Ref) bool { return !ParseRefPattern(text).Matches(r, "main") }), text)
	}
	for _, name := range []string{"", "-x", "../etc", "a/../b", "a//b", "a/b.git", "https://host/a/b", "a b", "/a"} {
		require.ErrorIs(t, CheckRepositoryName(name), ErrInvalid, name)
	}
}

func TestHourlyScheduleIsDueTwiceWhenClocksGoBack(t *testing.T) {
	s, at := Schedule{Cron: "30 * * * *", Zone: "Europe/Berlin"}, time.Date(2026, 10, 24, 23, 30, 0, 0, time.UTC)
	for range 4 {
		next, err := s.Next(at)
		require.NoError(t, err)
		require.Equal(t, time.Hour, next.Sub(at))
		at = next
	}
}
