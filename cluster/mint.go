// This file generates random identifiers. They are generated here because package fsm must be deterministic.

package cluster

import (
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/fsm"
)

// NewClusterID returns the id for a new cluster. It is called once, when the cluster's certificate authority is
// created.
func NewClusterID() fsm.ClusterID { return fsm.ClusterID(ulid.Make()) }

// NewNodeID returns the id for a new node. It is called once, when the node's certificate is issued.
func NewNodeID() fsm.NodeID { return fsm.NodeID(ulid.Make()) }

// NewIncarnationID returns the id for a new process. Every start of a node needs a new one.
func NewIncarnationID() fsm.IncarnationID { return fsm.IncarnationID(ulid.Make()) }

// NewRequestID returns the id for a new proposal. Retries of the proposal must reuse it.
func NewRequestID() fsm.RequestID { return fsm.RequestID(ulid.Make()) }
