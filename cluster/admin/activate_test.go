// This file tests when a feature version is activated.

package admin_test

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/admin"
	"github.com/forgeyard/forgeyard/cluster/features"
	"github.com/forgeyard/forgeyard/cluster/local"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
)

func TestFloorIsRaisedOnceEveryMemberSupportsIt(t *testing.T) {
	backend, err := local.Open(local.Config{Protocol: fsm.VersionRange{Min: 1, Max: 7}})
	require.NoError(t, err)
	defer func() { require.NoError(t, backend.Close()) }()
	operator := admin.New(admin.Config{Backend: backend, Logger: slog.New(slog.DiscardHandler), Now: time.Now})

	require.NoError(t, operator.RaiseToFloor(t.Context()))
	require.EqualValues(t, 7, backend.View().Feature)
	require.ErrorContains(t, features.CheckFloor(backend.View().View), "held back by")

	self, latest := backend.Self(), fsm.VersionRange{Min: 1, Max: uint32(fsm.LatestFeature())}
	upgraded := fsm.UpdateMember{Node: self.Node, ExpectedIncarnation: self.Incarnation, Protocol: latest}
	_, err = backend.Propose(t.Context(), fsm.Proposal{Request: cluster.NewRequestID(), Command: upgraded})
	require.NoError(t, err)
	require.Equal(t, features.CodeBelowFloor, features.Of(backend.View().View).Findings[0].Code)

	require.NoError(t, operator.RaiseToFloor(t.Context()))
	require.Equal(t, features.Floor, backend.View().Feature, "a later version is activated only by hand")
	require.NoError(t, features.CheckFloor(backend.View().View))
}

func TestActivateWaitsForAMemberThatWasJustUpgraded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend, err := local.Open(local.Config{Protocol: fsm.VersionRange{Min: 1, Max: 1}})
		require.NoError(t, err)
		defer func() { require.NoError(t, backend.Close()) }()
		operator := admin.New(admin.Config{Backend: backend, Logger: slog.New(slog.DiscardHandler), Now: time.Now})

		_, err = operator.Activate(t.Context(), model.ActivateRequest{})
		require.ErrorIs(t, err, cluster.ErrFeature, "a member that stays on its old build holds the version back")

		activated := make(chan error, 1)
		go func() {
			_, err := operator.Activate(t.Context(), model.ActivateRequest{})
			activated <- err
		}()
		synctest.Wait()
		self := backend.Self()
		_, err = backend.Propose(t.Context(), fsm.Proposal{Request: cluster.NewRequestID(), Command: fsm.UpdateMember{
			Node: self.Node, ExpectedIncarnation: self.Incarnation, Protocol: fsm.VersionRange{Min: 1, Max: uint32(fsm.LatestFeature())},
		}})
		require.NoError(t, err)

		require.NoError(t, <-activated)
		require.Equal(t, fsm.LatestFeature(), backend.View().Feature)
	})
}
