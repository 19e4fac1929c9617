// This file exports the API's documents, and the functions with which clients build and read bundles.

package deploy

import (
	"context"

	"github.com/forgeyard/forgeyard/roles/deploy/internal/api"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/build"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/participant"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
)

// These are the request and response bodies of the API.
type (
	TargetDocument  = model.TargetDocument  // POST /v1/deployments, GET /v1/deployments/{id}, abort and rollback
	ListDocument    = model.ListDocument    // GET /v1/deployments
	StatusDocument  = model.StatusDocument  // GET /v1/deploy/status
	PlanDocument    = model.PlanDocument    // POST /v1/deploy/plan
	RollbackRequest = model.RollbackRequest // POST /v1/deploy/rollback and /v1/deploy/force-rollback
	HookResult      = model.HookResult      // POST /v1/hooks/{name}
	Manifest        = bundle.Manifest       // GET /v1/deploy/manifest
	NodeStatus      = model.NodeStatus
	Target          = model.Target
	Receipt         = model.Receipt
	State           = model.State
	Phase           = model.Phase
)

// These are the states of a target, which is a request to deploy a bundle.
const (
	Built     = model.Built
	Deploying = model.Deploying
	// Deprecated: use [model.Rolling].
	Rolling    = model.Rolling
	Live       = model.Live
	Reverted   = model.Reverted
	Failed     = model.Failed
	Superseded = model.Superseded
	// Deprecated: use [model.NeedsRolling].
	NeedsRolling = model.NeedsRolling
	Refused      = model.Refused
)

// The stored phases of a deployment.
const (
	PhasePrepare  = model.PhasePrepare
	PhaseCanary   = model.PhaseCanary
	PhaseApply    = model.PhaseApply
	PhaseVerify   = model.PhaseVerify
	PhaseCommit   = model.PhaseCommit
	PhaseFinalize = model.PhaseFinalize
	PhaseRollback = model.PhaseRollback
)

// Method names a call from the deployment coordinator to a participant, the part of each daemon that carries out deployments.
type Method = participant.Method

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
