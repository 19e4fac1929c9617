// The names of this package's documents, which cluster/diagnosis declares so that a client can use them alone.

package doctor

import "github.com/forgeyard/forgeyard/cluster/diagnosis"

// Types that package diagnosis defines and documents.
type (
	NodeFacts    = diagnosis.NodeFacts
	Unready      = diagnosis.Unready
	ActorFact    = diagnosis.ActorFact
	Change       = diagnosis.Change
	History      = diagnosis.History
	MachineFacts = diagnosis.MachineFacts
	Snapshot     = diagnosis.Snapshot
	Category     = diagnosis.Category
	Result       = diagnosis.Result
	Check        = diagnosis.Check
	Report       = diagnosis.Report
	Goroutines   = diagnosis.Goroutines
	WhatIf       = diagnosis.WhatIf
	LinkState    = diagnosis.LinkState
	Link         = diagnosis.Link
	Why          = diagnosis.Why
)

// Constants that package diagnosis defines and documents.
const (
	Quorum       = diagnosis.Quorum
	Network      = diagnosis.Network
	Roles        = diagnosis.Roles
	Postgres     = diagnosis.Postgres
	Storage      = diagnosis.Storage
	Certificates = diagnosis.Certificates
	Nodes        = diagnosis.Nodes
	OK           = diagnosis.OK
	Skipped      = diagnosis.Skipped
	LinkOK       = diagnosis.LinkOK
	LinkBroken   = diagnosis.LinkBroken
	LinkUnknown  = diagnosis.LinkUnknown
	LinkWaiting  = diagnosis.LinkWaiting
)
