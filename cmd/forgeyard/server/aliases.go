// This file declares aliases for this package's API types. The types are in cluster/model, so that a client can use them without importing the server.

package server

import "github.com/forgeyard/forgeyard/cluster/model"

// These are aliases of types that package model defines and documents.
type (
	Version = model.Version
)
