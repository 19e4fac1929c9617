// This file declares aliases of this package's API types. They are declared in cluster/model, so that a client need not import this package.

package admin

import "github.com/forgeyard/forgeyard/cluster/model"

// These are aliases for types of package model, which documents them.
type (
	ActivateRequest = model.ActivateRequest
	Activation      = model.Activation
	// Support is an alias that is kept for older programs.
	//
	// Deprecated: use [model.Support].
	Support      = model.Support
	Certificates = model.Certificates
	// NodeCertificate is an alias that is kept for older programs.
	//
	// Deprecated: use [model.NodeCertificate].
	NodeCertificate = model.NodeCertificate
	// AgentCertificate is an alias that is kept for older programs.
	//
	// Deprecated: use [model.AgentCertificate].
	AgentCertificate   = model.AgentCertificate
	RevokeRequest      = model.RevokeRequest
	Revoked            = model.Revoked
	Request            = model.MemberRequest
	Change             = model.Change
	Placement          = model.Placement
	Owner              = model.Owner
	Maintenance        = model.Maintenance
	MaintenanceRequest = model.MaintenanceRequest
	// MaintenanceChange is an alias that is kept for older programs.
	//
	// Deprecated: use [model.MaintenanceChange].
	MaintenanceChange = model.MaintenanceChange
	RotateRequest     = model.RotateRequest
	Rotated           = model.Rotated
)
