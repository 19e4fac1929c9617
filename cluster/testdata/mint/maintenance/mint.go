// Package maintenance tries to create a maintenance guard with a struct literal. It must not compile.
package maintenance

import "github.com/forgeyard/forgeyard/cluster"

// Guard is forged.
var Guard = cluster.MaintenanceGuard{act: cluster.RemoveVoter} // want: cannot refer to unexported field act
