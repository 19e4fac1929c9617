// This file tests extending the validity of a certificate authority while some machines and clients still have its old certificate.

package pki

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestExtendingTheCAKeepsIssuedCertificatesValid(t *testing.T) {
	dir := t.TempDir()
	old, err := NewAuthority(dir, AuthorityOptions{Validity: Validity{NotAfter: time.Now().Add(day)}})
	require.NoError(t, err)
	_, err = ExtendAuthorities(dir, Validity{})
	require.NoError(t, err)
	extended, err := LoadAuthority(dir)
	require.NoError(t, err)
	require.Greater(t, extended.Expires(), time.Now().AddDate(9, 0, 0))
	require.Equal(t, AuthorityID(old.cert), AuthorityID(extended.cert))
	for signer, trusted := range map[*Authority]*Authority{old: extended, extended: old} {
		issued, err := signer.Issue(Subject{Kind: KindAgent, ID: "a"}, Validity{})
		require.NoError(t, err)
		id, err := issued.Identity(trusted)
		require.NoError(t, err)
		require.NoError(t, id.Usable(KindAgent, time.Now()))
	}
}
