// This file tests that the repair loop reports its failures and its recovery.

package membership

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/fsm"
)

// lastRepair records the result of the latest membership repair, as "succeeded" or as the error's text.
type lastRepair struct{ atomic.Value }

func (l *lastRepair) Failed(err error) { l.Store(err.Error()) }
func (l *lastRepair) Succeeded()       { l.Store("succeeded") }

// halfPromoted is a fake leader with a member whose promotion is committed, but which is not yet a voter in Raft's configuration.
type halfPromoted struct {
	Engine
	node     fsm.NodeID
	repaired atomic.Bool
}

func (*halfPromoted) Changes() (<-chan struct{}, func())     { return nil, func() {} }
func (*halfPromoted) Leadership() (cluster.Leadership, bool) { return cluster.Leadership{}, true }
func (e *halfPromoted) Suffrage() raftnode.Suffrage {
	return raftnode.Suffrage{Nonvoters: []fsm.NodeID{e.node}}
}

func (e *halfPromoted) View() cluster.View {
	return cluster.View{View: fsm.View{Members: []fsm.Member{{Node: e.node, Name: "node-d", Role: fsm.Voter}}}}
}

func (e *halfPromoted) AddVoter(context.Context, fsm.NodeID) error {
	if e.repaired.Load() {
		return nil
	}
	return errors.New("the disk is full")
}

func TestFailureToApplyAMembershipChangeIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		engine, results := &halfPromoted{node: cluster.NewNodeID()}, &lastRepair{}
		defer Start(Config{Engine: engine, Control: voters{}, Repairs: results}).Close()
		synctest.Wait()
		require.Regexp(t, "node-d.*add as a Raft voter: the disk is full", results.Load())
		engine.repaired.Store(true)
		<-time.After(time.Second)
		require.Equal(t, "succeeded", results.Load())
	})
}
