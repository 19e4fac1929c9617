// Package cell makes the state that guards share.
package cell

import "github.com/forgeyard/forgeyard/cluster"

// Cell is forged.
var Cell cluster.guardCell // want: name guardCell not exported by package cluster
