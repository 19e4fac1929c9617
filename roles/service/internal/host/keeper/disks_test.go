// This file tests when the keeper scans what takes up a disk's space.

package keeper

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestKeeperScansTheDiskRarelyAndOnlyWhenSpaceIsLow(t *testing.T) {
	now := time.Now()
	withFree := func(gib int64) model.Disk { return model.Disk{Size: 100 << 30, Free: gib << 30} }
	require.False(t, survey{}.isDue(withFree(11), now))
	require.True(t, survey{}.isDue(withFree(9), now))

	last := survey{disk: withFree(9), ended: now, took: 20 * time.Second}
	require.False(t, last.isDue(withFree(1), now.Add(time.Minute)), "a slow survey is followed by a long pause")
	require.True(t, last.isDue(withFree(1), now.Add(3*time.Minute)))
	require.False(t, last.isDue(withFree(9), now.Add(10*time.Minute)))
	require.True(t, last.isDue(withFree(9), now.Add(surveyEvery)))
}
