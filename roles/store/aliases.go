// The names of this package's documents, which cluster/model declares so that a client can use them alone.

package store

import "github.com/forgeyard/forgeyard/cluster/model"

// Types that package model defines and documents.
type (
	Channel    = model.ChannelPointer
	Stamp      = model.CommitStamp
	Inspection = model.DatabaseInspection
)
