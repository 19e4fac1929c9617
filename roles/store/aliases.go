// This file aliases types that cluster/model declares, so that a client can use them without importing the store.

package store

import "github.com/forgeyard/forgeyard/cluster/model"

// These types are defined and documented in package model.
type (
	Channel    = model.ChannelPointer
	Stamp      = model.CommitStamp
	Inspection = model.DatabaseInspection
)
