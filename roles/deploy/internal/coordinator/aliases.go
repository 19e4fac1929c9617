// The names of this package's documents, which roles/deploy/model declares so that a client can use them alone.

package coordinator

import "github.com/forgeyard/forgeyard/roles/deploy/model"

// Types that package model defines and documents.
type (
	NodeStatus = model.NodeStatus
)
