// Package keyed tries to create a guard with a keyed struct literal. It must not compile.
package keyed

import "github.com/forgeyard/forgeyard/cluster"

// Guard is forged.
var Guard = cluster.RoleGuard{cell: nil} // want: cannot refer to unexported field cell
