// A bundle's manifest and the types in it: the public names of package bundle.

package model

import "github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"

// Types that package bundle defines and documents.
type (
	Class    = bundle.Class
	Digest   = bundle.Digest
	Identity = bundle.Identity
	Manifest = bundle.Manifest
)
