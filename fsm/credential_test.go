// This file tests service tokens and cutoffs: their feature version, their limits and their snapshots.

package fsm

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func credential(n int) CredentialID { return CredentialID{1, byte(n >> 8), byte(n)} }

func feature3Commands() []Command {
	return []Command{
		AddServiceToken{Token: ServiceToken{ID: credential(1), Name: "ci", Permissions: "run.read", By: "socket", Since: 1, Expires: 9}},
		RemoveServiceToken{ID: credential(1)},
		SetCutoff{Cutoff: Cutoff{ID: credential(2), Through: 1, Expires: 9}, Now: 1},
	}
}

func TestCredentialCommandsAreRejectedBeforeFeatureVersion3(t *testing.T) {
	l := activated(t)
	for _, c := range feature3Commands() {
		require.Error(t, l.s.View().Admits(c), "an older replica must never meet %s", c.Kind())
		l.refuse(RejectUnsupported, c)
	}
}

func TestStoredTokensAndRevocationsAreLimitedInNumber(t *testing.T) {
	const now = UnixMilli(1) << 62
	l := &lab{t: t, s: fullest(t), term: 1 << 62, index: 1 << 40, req: 1 << 40}
	for f := l.s.body.Feature; f < Feature3; f++ {
		l.must(ActivateFeature{Expected: f, Feature: f + 1})
	}
	token := func(n int, since UnixMilli) AddServiceToken {
		return AddServiceToken{Token: ServiceToken{
			ID: credential(n), Name: strings.Repeat("n", MaxName), Permissions: strings.Repeat("p", MaxPermissions), By: strings.Repeat("b", MaxBy), Since: since, Expires: since + 10,
		}}
	}
	cutoff := func(n int, at UnixMilli) SetCutoff {
		return SetCutoff{Cutoff: Cutoff{ID: credential(n), Through: at, Expires: at + 10}, Now: at}
	}
	b := &l.s.body
	for n := range MaxServiceTokens {
		b.ServiceTokens = append(b.ServiceTokens, token(n, now).Token)
	}
	for n := range MaxCutoffs {
		b.Cutoffs = append(b.Cutoffs, cutoff(n, now).Cutoff)
	}
	for n := range MaxRevoked {
		b.Revoked = append(b.Revoked, Revocation{ID: CertificateID(credential(n)), Expires: now})
	}
	require.Less(t, len(encodeBody(*b)), 2*MaxState)
	snap, err := l.s.EncodeSnapshot()
	require.NoError(t, err)
	again, err := DecodeSnapshot(snap)
	require.NoError(t, err)
	require.Equal(t, l.s.View(), again.View())

	l.refuse(RejectBound, token(5000, now))
	l.must(RemoveServiceToken{ID: credential(7)})
	_, found := l.s.View().ServiceToken(credential(7))
	require.False(t, found)
	l.must(token(5000, now))
	l.must(token(5001, now+11))
	require.Len(t, l.s.View().ServiceTokens, 1, "expired tokens make room")

	l.refuse(RejectBound, cutoff(5000, now))
	l.must(cutoff(7, now+5))
	l.must(cutoff(7, now+1))
	require.True(t, l.s.View().CutOff(credential(7), now+5), "a cutoff never moves back")
	require.False(t, l.s.View().CutOff(credential(7), now+6))
	l.must(cutoff(5000, now+11))
	require.Len(t, l.s.View().Cutoffs, 2)
}
