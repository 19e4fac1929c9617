// Package judge decides what is wrong with services. Its functions are pure.
package judge

import (
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
)

// Place is one environment together with the state of the fleet's hosts.
type Place struct {
	*record.Environment
	record.Snapshot
}
