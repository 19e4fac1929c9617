// The names of this package's documents, which cluster/model declares so that a client can use them alone.

package storesite

import "github.com/forgeyard/forgeyard/cluster/model"

// Types that package model defines and documents.
type (
	Plan    = model.StoreRecovery
	Request = model.StoreRecoveryRequest
	Site    = model.StoreSite
	Choices = model.StoreChoices
	Survey  = model.StoreSurvey
)
