// This file declares aliases of the feature version check, kept because this package has released these names.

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
