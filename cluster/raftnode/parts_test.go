// This file checks that the components of a node have no cyclic references.

package raftnode

import (
	"reflect"
	"slices"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

func TestNodeComponentsDependOnlyOnLowerLayers(t *testing.T) {
	bottomUp := []reflect.Type{
		reflect.TypeFor[*lifecycle](), reflect.TypeFor[*conditionBoard](), reflect.TypeFor[*replica](), reflect.TypeFor[*raft.Raft](),
		reflect.TypeFor[*library](), reflect.TypeFor[*leadership](), reflect.TypeFor[*membership](), reflect.TypeFor[*proposer](),
		reflect.TypeFor[*contact](), reflect.TypeFor[*election](), reflect.TypeFor[*watchdog](), reflect.TypeFor[*monitor](),
		reflect.TypeFor[*compaction](), reflect.TypeFor[*Node](),
	}
	for level, part := range bottomUp {
		for field := range part.Elem().Fields() {
			require.Less(t, slices.Index(bottomUp, field.Type), level, "%s.%s refers to a higher part", part, field.Name)
			if field.Type == reflect.TypeFor[*raft.Raft]() {
				require.Equal(t, reflect.TypeFor[*library](), part, "only library may hold the Raft instance")
			}
		}
	}
}
