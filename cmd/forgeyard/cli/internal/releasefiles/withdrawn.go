// This file recognizes an image that the team has taken back.

package releasefiles

import (
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/release/model"
)

// WithdrawnAs returns the version with which the image was rolled back or undone, or "". The live image does not count, because a
// version that changed only its service.yaml may have been taken back.
func (i ImpliedImage) WithdrawnAs(plan model.ShipmentPlan) string {
	same := func(d model.DeployedImage) bool {
		if i.digest != "" {
			return d.ID == i.id+"@"+i.digest
		}
		return d.ID == i.id || strings.HasPrefix(d.ID, i.id+"@")
	}
	found := slices.IndexFunc(plan.Withdrawn, same)
	if found < 0 || slices.ContainsFunc(plan.Images, func(d model.DeployedImage) bool { return d.Live && same(d) }) {
		return ""
	}
	return plan.Withdrawn[found].Version
}
