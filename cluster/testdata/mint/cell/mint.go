// Package cell tries to create the private state that guards share. It must not compile.
package cell

import "github.com/forgeyard/forgeyard/cluster"

// Cell is forged.
var Cell cluster.guardCell // want: name guardCell not exported by package cluster
