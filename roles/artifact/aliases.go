// This file declares aliases of this package's API types. They are declared in package model, so that a client need not import this package.

package artifact

import "github.com/forgeyard/forgeyard/roles/artifact/model"

// Types that package model defines and documents.
type (
	Report         = model.Report
	Digest         = model.Digest
	Collection     = model.Collection
	Retention      = model.Retention
	CollectRequest = model.CollectRequest
)

// DigestOf forwards to [model.DigestOf].
func DigestOf(b []byte) Digest { return model.DigestOf(b) }

// ParseDigest forwards to [model.ParseDigest].
func ParseDigest(s string) (Digest, error) { return model.ParseDigest(s) }

// DigestFromBytes forwards to [model.DigestFromBytes].
func DigestFromBytes(b []byte) (Digest, error) { return model.DigestFromBytes(b) }
