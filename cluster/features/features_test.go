// This file tests that the declared compatibility matrix matches the manual and the upgrade test.

package features

import (
	"fmt"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/fsm"
)

func TestCompatibilityMatrixMatchesTheManual(t *testing.T) {
	manual, err := os.ReadFile("../../docs/upgrades.md")
	require.NoError(t, err)
	for _, p := range Matrix() {
		require.Contains(t, string(manual), fmt.Sprintf("| %s | %s | %s |", p.Part, p.With, p.Support))
	}
	script, err := os.ReadFile("../../.ci/released")
	require.NoError(t, err)
	require.Contains(t, string(script), "commit="+PreviousRelease, "the upgrade test must start from the declared release")
}

func TestMakefileAndManualNameTheCurrentForgeyardVersion(t *testing.T) {
	latest := fsm.LatestFeature()
	makefile, err := os.ReadFile("../../Makefile")
	require.NoError(t, err)
	require.Contains(t, string(makefile), "VERSION ?= "+Release(latest)+"$(")
	changelog, err := os.ReadFile("../../docs/changelog.md")
	require.NoError(t, err)
	require.Contains(t, string(changelog), fmt.Sprintf("## %s\n\nCommit `%s`.", Release(latest-1), PreviousRelease))
	require.Contains(t, string(changelog), fmt.Sprintf("## %s\n", Release(latest)))
}

func TestUpgradeCountsAsUnfinishedUntilFeatureActivation(t *testing.T) {
	latest := fsm.VersionRange{Min: 1, Max: uint32(fsm.LatestFeature())}
	old := fsm.Member{Name: "b", Build: "old", Protocol: fsm.VersionRange{Min: 1, Max: uint32(Floor)}}
	v := fsm.View{Feature: Floor, Members: []fsm.Member{{Name: "a", Protocol: latest}, old}}
	require.Contains(t, Of(v).Findings[0].Summary, "held back by b (build old)")
	v.Members[1].Protocol = latest
	require.Equal(t, CodeInactive, Of(v).Findings[0].Code)
	v.Feature = fsm.LatestFeature()
	require.Empty(t, Of(v).Findings)
}
