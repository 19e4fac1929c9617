// This file tests which images count as older than the live one.

package releasefiles

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/release/model"
)

func TestShipTreatsAnImageAsOutdatedOnlyIfTheLiveImageIsNewer(t *testing.T) {
	shipped := time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)
	before, after := shipped.Add(-time.Hour), shipped.Add(time.Hour)
	deployed := []model.DeployedImage{{ID: "rolled back"}, {ID: "live", Version: "2", Since: shipped, Live: true}, {ID: "first"}}
	require.Empty(t, ImpliedImage{id: "db:17"}.ReplacedBy([]model.DeployedImage{{ID: "db:17@sha256:1", Version: "2", Live: true}, {ID: "db:17"}}))
	for image, want := range map[ImpliedImage]string{
		{id: "first", written: after}: "2", {id: "pruned", written: before}: "2",
		{id: "live", written: before}: "", {id: "rolled back", written: before}: "", {id: "new", written: after}: "", {id: "reproducible"}: "",
	} {
		require.Equal(t, want, image.ReplacedBy(deployed), image.id)
		require.Empty(t, image.ReplacedBy(nil), image.id)
	}
}
