// This file tests feature version 2: its activation, its commands and its snapshots.

package fsm

import (
	"encoding/binary"
	"testing"

	"github.com/stretchr/testify/require"
)

func feature2Commands() []Command {
	return []Command{
		DeclareMaintenance{State: ReadOnly, Note: MaintenanceNote{Reason: "upgrade", By: "socket", Since: 1, Until: 2}},
		RevokeCertificate{Revocation: Revocation{ID: CertificateID{1}, Expires: 9}, Now: 1},
		RotateAuthority{Epoch: 3, Rotation: Rotation{From: CertificateID{2}, To: CertificateID{3}}, Retire: 9, Now: 1},
		RaiseGeneration{Expected: 1, To: 2, MinEpoch: 100, Refound: true},
	}
}

func activated(t *testing.T) *lab {
	l := fleet(t)
	l.must(ActivateFeature{Feature: 1})
	l.must(ActivateFeature{Expected: 1, Feature: 2})
	return l
}

// snapshotSchema round-trips the state and returns the schema in the snapshot's header.
func snapshotSchema(t *testing.T, s *State) uint32 {
	data, err := s.EncodeSnapshot()
	require.NoError(t, err)
	back, err := DecodeSnapshot(data)
	require.NoError(t, err)
	require.Equal(t, s.Hash(), back.Hash())
	return binary.BigEndian.Uint32(data[len(snapshotMagic)+1:])
}

func TestFeature2CommandsAreRejectedUntilTheVersionIsActivated(t *testing.T) {
	l := fleet(t)
	custom := AssignRole{Leader: l.lead(), Role: FirstCustomRole, Owner: node(1), Incarnation: inc(1)}
	for _, c := range append(feature2Commands(), custom) {
		require.Error(t, l.s.View().Admits(c), c.Kind())
		l.refuse(RejectUnsupported, c)
		data, err := EncodeProposal(propose(c))
		require.NoError(t, err)
		back, err := DecodeProposal(data)
		require.NoError(t, err)
		require.Equal(t, c, back.Command)
	}
	require.Equal(t, SchemaVersion, snapshotSchema(t, l.s))

	l = activated(t)
	l.assign(FirstCustomRole, 1)
	require.Equal(t, schemaFeature2, snapshotSchema(t, l.s), "an older build must report an incompatible snapshot, not a damaged one")
	role, err := ParseRole(FirstCustomRole.String())
	require.NoError(t, err)
	require.Equal(t, append(Roles(), role), l.s.View().KnownRoles())
}

func TestMaintenanceNoteIsStoredAndClearedByTheNextStateChange(t *testing.T) {
	l := activated(t)
	declare := feature2Commands()[0].(DeclareMaintenance)
	epoch := l.must(declare).Epoch
	require.Equal(t, declare.Note, l.s.View().MaintenanceNote)
	snapshotSchema(t, l.s)
	l.refuse(RejectStaleEpoch, declare)
	l.must(SetMaintenance{ExpectedEpoch: epoch, State: NoScheduling})
	require.Zero(t, l.s.View().MaintenanceNote, "the expiry of the previous state must not end this one")
}

func TestFullRevocationListAcceptsAnEntryOnlyAfterOthersExpire(t *testing.T) {
	l := activated(t)
	revoke := func(n uint64, now UnixMilli) RevokeCertificate {
		return RevokeCertificate{Revocation: Revocation{ID: number[CertificateID](n), Expires: UnixMilli(n)}, Now: now}
	}
	for n := uint64(MaxRevoked); n > 0; n-- {
		l.must(revoke(n, 5000))
	}
	require.True(t, l.must(revoke(7, 1)).NoOp)
	l.refuse(RejectBound, revoke(2000, 1))
	l.must(revoke(2000, 11))
	require.Len(t, l.s.View().Revoked, MaxRevoked-10+1)
	snapshotSchema(t, l.s)
}

func TestRotatingTheCARequiresTheExclusiveRotationLock(t *testing.T) {
	l := activated(t)
	begin := RotateAuthority{Rotation: Rotation{From: CertificateID{1}, To: CertificateID{2}}}
	l.refuse(RejectNotOwner, begin)
	begin.Epoch = l.must(StartExclusiveOperation{Scope: TrustRootRotation, Owner: node(1), Incarnation: inc(1)}).Epoch
	finish, other := begin, begin
	finish.Retire, other.Rotation.To = 9, CertificateID{3}
	l.refuse(RejectMember, finish)
	l.must(begin)
	snapshotSchema(t, l.s)
	l.refuse(RejectHeld, other)
	l.must(finish)
	require.Zero(t, l.s.View().Rotation)
	require.Equal(t, []Revocation{{ID: CertificateID{1}, Expires: 9}}, l.s.View().Revoked)
}

func TestRaiseGenerationUnassignsAllRolesAndRaisesTheEpochCounter(t *testing.T) {
	l := activated(t)
	l.assign(SchedulerLeader, 2)
	l.must(RaiseGeneration{Expected: 1, To: 2})
	require.True(t, l.s.View().Role(SchedulerLeader).Vacant())
	require.Equal(t, FirstGeneration, l.s.View().FoundedGeneration())
	l.refuse(RejectStaleEpoch, RaiseGeneration{Expected: 1, To: 3})
	l.must(RaiseGeneration{Expected: 2, To: 5, MinEpoch: 1000, Refound: true})
	require.Equal(t, Generation(5), l.s.View().FoundedGeneration())
	require.Equal(t, Epoch(1001), l.assign(SchedulerLeader, 1).Epoch)
	snapshotSchema(t, l.s)
}
