// This file runs the conformance suite that every cluster.Backend must pass.

package raftnode

import (
	"testing"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/testkit/conformance"
)

func TestNodePassesTheBackendConformanceSuite(t *testing.T) {
	conformance.Backend(t, func(t *testing.T) cluster.Backend { return newFleet(t).add().start(bootstrap, alone) })
}
