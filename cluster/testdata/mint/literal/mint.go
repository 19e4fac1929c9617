// Package literal tries to create a guard with an unkeyed struct literal. It must not compile.
package literal

import "github.com/forgeyard/forgeyard/cluster"

// Guard is forged.
var Guard = cluster.RoleGuard{nil} // want: implicit assignment to unexported field cell
