// Package assign tries to copy one guard's private state into another. It must not compile.
package assign

import "github.com/forgeyard/forgeyard/cluster"

// Revive tries to make a revoked guard valid again.
func Revive(lost, live cluster.RoleGuard) cluster.RoleGuard {
	lost.cell = live.cell // want: lost.cell undefined (cannot refer to unexported field cell)
	return lost
}
