// This file exports the manifest types of the internal package bundle.

package model

import "github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"

// These are aliases for types of package bundle, which documents them.
type (
	Class    = bundle.Class
	Digest   = bundle.Digest
	Identity = bundle.Identity
	Manifest = bundle.Manifest
)
