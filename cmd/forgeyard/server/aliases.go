// This file contains the names of this package's documents, which cluster/model declares so that a client can use them alone.

package server

import "github.com/forgeyard/forgeyard/cluster/model"

// Types that package model defines and documents.
type (
	Version = model.Version
)
