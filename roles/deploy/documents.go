// This file exports the functions with which clients build and read bundles.

package deploy

import (
	"context"

	"github.com/forgeyard/forgeyard/roles/deploy/internal/api"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/build"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
)

// These types are defined and documented in the internal packages.
type (
	Manifest = bundle.Manifest // GET /v1/deploy/manifest
)

// MaxArtifact is the largest bundle, in bytes.
const MaxArtifact = bundle.MaxArtifact

// BuildOptions configures Build.
type BuildOptions = build.Options

// Artifact is a parsed bundle whose modules match its manifest.
type Artifact = bundle.Artifact

// Build compiles the modules that a directory's modules.ron lists, runs their test vectors, and returns the bundle.
func Build(ctx context.Context, o BuildOptions) ([]byte, *Artifact, error) { return build.Run(ctx, o) }

// ReadArtifact parses a bundle and checks it against its manifest. Its error is FY-DEPLOY-001.
func ReadArtifact(data []byte) (*Artifact, error) {
	a, err := bundle.Read(data)
	if err != nil {
		return nil, api.ErrArtifact.Because("the bundle is invalid: %v", err)
	}
	return a, nil
}
