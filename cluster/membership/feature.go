// This file declares aliases for the feature version check. They remain for compatibility, because
// earlier Forgeyard versions exported these names from this package.

package membership

import (
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// ErrFeature is cluster.ErrFeature.
var ErrFeature = cluster.ErrFeature

// RequireFeature forwards to [cluster.RequireFeature].
func RequireFeature(v fsm.View, f fsm.FeatureVersion, what string) error {
	return cluster.RequireFeature(v, f, what)
}
