// The names of this package's documents, which roles/deploy/model declares so that a client can use them alone.

package api

import "github.com/forgeyard/forgeyard/roles/deploy/model"

// Types that package model defines and documents.
type (
	DocsDocument    = model.DocsDocument
	Header          = model.Header
	TargetDocument  = model.TargetDocument
	ListDocument    = model.ListDocument
	StatusDocument  = model.StatusDocument
	PlanDocument    = model.PlanDocument
	RollbackRequest = model.RollbackRequest
	ImageDocument   = model.ImageDocument
)
