// This file defines the messages between the coordinator and the participants.

package participant

import (
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
)

// Method names a call from the coordinator to a participant.
type Method string

// These are the methods. Each may safely be repeated.
const (
	Inspect  Method = "inspect" // changes nothing; any member may call it
	Stage    Method = "stage"   // fetches, verifies and compiles a bundle without activating it
	Prepare  Method = "prepare"
	Apply    Method = "apply"
	Verify   Method = "verify"
	Commit   Method = "commit"
	Finalize Method = "finalize"
	Rollback Method = "rollback"
)

// Methods lists all methods of the deployment protocol.
func Methods() []Method {
	return []Method{Inspect, Stage, Prepare, Apply, Verify, Commit, Finalize, Rollback}
}

// ErrRefused (FY-DEPLOY-009) means that a participant refused a call.
var ErrRefused = &cluster.Error{Kind: cluster.MembershipConflict, Code: "FY-DEPLOY-009", Message: "a daemon refused a step of the deployment"}

// Binding holds the parameters that tie a token to one deployment. They are sent with every call that belongs to the deployment.
type Binding struct {
	Deployment string
	Target     string
	Candidate  bundle.Identity
	Prior      bundle.Digest
	Members    []model.Member
}

// Request is the body of every RPC that the deployment coordinator sends to a node.
type Request struct {
	Generation fsm.Generation
	Epoch      fsm.Epoch
	Binding    Binding
	// Token is the token that Prepare returned. It is optional for Rollback and Finalize, because the
	// coordinator may have lost the reply to Prepare, or taken over from another coordinator.
	Token []byte
}

// Reply is the response of every call.
type Reply struct {
	Report  model.Report
	Token   []byte            // Token is set only by Prepare.
	Outcome model.NodeOutcome // Outcome is set only by Rollback.
}
