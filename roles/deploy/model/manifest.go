// This file exports the manifest types of the internal package bundle.

package model

import "github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"

// Types that package bundle defines and documents.
type (
	Class    = bundle.Class
	Digest   = bundle.Digest
	Identity = bundle.Identity
	Manifest = bundle.Manifest
)
