// Package convert tries to convert a struct with the same fields into a guard. It must not compile.
package convert

import "github.com/forgeyard/forgeyard/cluster"

type cell struct{}

type lookalike struct{ cell *cell }

// Guard is forged.
var Guard = cluster.RoleGuard(lookalike{&cell{}}) // want: cannot convert lookalike
