// This file aliases types that cluster/model declares, so that a client can use them without importing the store.

package store

import "github.com/forgeyard/forgeyard/cluster/model"

// Types that package model defines and documents.
type (
	Channel    = model.ChannelPointer
	Stamp      = model.CommitStamp
	Inspection = model.DatabaseInspection
)
