// Package model has the documents of the routes that administer a cluster.
//
// This file defines the documents for changing members, maintenance and certificates.
package model

import (
	"time"

	"github.com/forgeyard/forgeyard/fsm"
)

// ActivateRequest asks to activate the latest feature version that the leader's binary supports.
type ActivateRequest struct {
	DryRun bool `json:"dry_run,omitempty"`
}

// Activation is the answer to an ActivateRequest.
type Activation struct {
	APIVersion string             `json:"apiVersion"`
	Kind       string             `json:"kind"`
	DryRun     bool               `json:"dry_run"`
	Before     fsm.FeatureVersion `json:"before"`
	After      fsm.FeatureVersion `json:"after"`
	Members    []Support          `json:"members"`
}

// Support holds the highest feature version that one member's binary supports.
type Support struct {
	Name     string             `json:"name"`
	Build    string             `json:"build"`
	Supports fsm.FeatureVersion `json:"supports"`
}

// Certificates lists the certificates that the fleet uses and the authorities that it trusts.
type Certificates struct {
	APIVersion string            `json:"apiVersion"`
	Kind       string            `json:"kind"`
	Nodes      []NodeCertificate `json:"nodes"`
	Rotation   fsm.Rotation      `json:"rotation,omitzero"`
	Revoked    []fsm.Revocation  `json:"revoked"`
}

// NodeCertificate describes the certificate that one member presents, and the authorities that it trusts.
type NodeCertificate struct {
	Node    fsm.NodeID          `json:"node"`
	Name    string              `json:"name"`
	Error   string              `json:"error,omitempty"` // why the other fields are unknown
	Serial  fsm.CertificateID   `json:"serial,omitzero"`
	Expires fsm.UnixMilli       `json:"expires_ms,omitempty"`
	Issuer  fsm.CertificateID   `json:"issuer,omitzero"`
	Trusts  []fsm.CertificateID `json:"trusts,omitempty"`
	Agents  []AgentCertificate  `json:"agents,omitempty"` // the agents and hosts that are connected to this member
}

// AgentCertificate is the certificate of a connected agent or host.
type AgentCertificate struct {
	Name    string            `json:"name"`
	Serial  fsm.CertificateID `json:"serial"`
	Expires fsm.UnixMilli     `json:"expires_ms"`
	Issuer  fsm.CertificateID `json:"issuer"`
	Host    bool              `json:"host,omitempty"` // whether the certificate belongs to a host
}

// Holder returns "agent" or "host".
func (c AgentCertificate) Holder() string {
	if c.Host {
		return "host"
	}
	return "agent"
}

// RevokeRequest names the certificates to revoke.
type RevokeRequest struct {
	Certificates []fsm.Revocation `json:"certificates"`
	Holder       string           `json:"holder,omitempty"` // for the audit record
	Reason       string           `json:"reason,omitempty"` // for the audit record
	DryRun       bool             `json:"dry_run,omitempty"`
}

// Revoked is the answer to a RevokeRequest.
type Revoked struct {
	APIVersion string              `json:"apiVersion"`
	Kind       string              `json:"kind"`
	DryRun     bool                `json:"dry_run"`
	Revoked    []fsm.CertificateID `json:"revoked"`
	Already    []fsm.CertificateID `json:"already,omitempty"`
	InUseBy    []string            `json:"in_use_by,omitempty"` // the members and connected agents that use a revoked certificate, and so are disconnected
}

// MemberRequest identifies the cluster member that a membership change applies to.
type MemberRequest struct {
	Node   string `json:"node"` // a name, an id or a unique prefix; a transfer may leave it empty
	DryRun bool   `json:"dry_run,omitempty"`
	// ExpectedConfig makes the change fail with ErrConflict if the membership has changed since a dry run; 0 disables
	// the check.
	ExpectedConfig fsm.ConfigVersion `json:"expected_config,omitempty"`
	Reason         string            `json:"reason,omitempty"`  // for the audit record
	Force          bool              `json:"force,omitempty"`   // only for a removal: the voter is lost, so it cannot be drained first
	Confirm        string            `json:"confirm,omitempty"` // only for a removal: the member's name or id, repeated as a confirmation
}

// Change says what a command did, or would do. A dry run reports a refusal in Verdict instead of as an error.
type Change struct {
	APIVersion string            `json:"apiVersion"`
	Kind       string            `json:"kind"` // Drain, Undrain, Removal or LeaderTransfer
	Node       fsm.NodeID        `json:"node"`
	Name       string            `json:"name"`
	Reachable  bool              `json:"reachable"`
	DryRun     bool              `json:"dry_run"`
	Already    bool              `json:"already"`        // the change had already been made
	Config     fsm.ConfigVersion `json:"config_version"` // the version of the membership that was checked
	Verdict    Verdict           `json:"verdict"`
	Before     Placement         `json:"before"`
	After      Placement         `json:"after,omitzero"` // empty in a dry run
	TookMS     int64             `json:"took_ms"`
}

// Placement records which node is the leader and which nodes own the roles.
type Placement struct {
	Leader string  `json:"leader"`
	Roles  []Owner `json:"roles"`
}

// Owner names the node that owns one role.
type Owner struct {
	Role   fsm.Role  `json:"role"`
	Node   string    `json:"node"` // empty when the role is vacant
	Epoch  fsm.Epoch `json:"epoch"`
	Active bool      `json:"active"`
}

// Maintenance is the cluster's current maintenance state, with the operator's note about it.
type Maintenance struct {
	APIVersion string          `json:"apiVersion,omitempty"`
	Kind       string          `json:"kind,omitempty"`
	State      fsm.Maintenance `json:"state"`
	Epoch      fsm.Epoch       `json:"epoch"`
	Reason     string          `json:"reason,omitempty"`
	By         string          `json:"by,omitempty"`
	Since      time.Time       `json:"since,omitzero"`
	Until      time.Time       `json:"until,omitzero"`
}

// MaintenanceRequest asks to change the cluster's maintenance state.
type MaintenanceRequest struct {
	State  fsm.Maintenance `json:"state"`
	Reason string          `json:"reason,omitempty"` // required for every state but Normal
	For    string          `json:"for,omitempty"`    // how long the state lasts, as a Go duration; if empty, it does not expire
	DryRun bool            `json:"dry_run,omitempty"`
	// ExpectedEpoch makes the change fail with ErrConflict when somebody else changed the state first.
	ExpectedEpoch *fsm.Epoch `json:"expected_epoch,omitempty"`
}

// MaintenanceChange is the answer to a MaintenanceRequest.
type MaintenanceChange struct {
	APIVersion string      `json:"apiVersion"`
	Kind       string      `json:"kind"`
	DryRun     bool        `json:"dry_run"`
	Before     Maintenance `json:"before"`
	After      Maintenance `json:"after"`
}

// RotateRequest requests one step of replacing the fleet's certificate authority (CA). If Retire is zero, the step confirms
// that every member trusts the new CA. Otherwise the step retires the old CA, whose certificates are rejected from then on.
type RotateRequest struct {
	Rotation fsm.Rotation  `json:"rotation"`
	Retire   fsm.UnixMilli `json:"retire_ms,omitempty"` // when the old authority expires
	Force    bool          `json:"force,omitempty"`     // retire the old certificate authority even if connected agents still use it
	DryRun   bool          `json:"dry_run,omitempty"`
}

// Rotated is the answer to a RotateRequest.
type Rotated struct {
	APIVersion string       `json:"apiVersion"`
	Kind       string       `json:"kind"`
	DryRun     bool         `json:"dry_run"`
	Rotation   fsm.Rotation `json:"rotation"`
	Retired    bool         `json:"retired"`
}
