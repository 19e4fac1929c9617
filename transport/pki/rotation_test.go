// This file tests renewal, rotation and revocation on an authority's directory.

package pki

import (
	"crypto/x509"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/fsm"
)

func TestRotationRetiresTheOldAuthority(t *testing.T) {
	dir, home := t.TempDir(), t.TempDir()
	ca, err := NewAuthority(dir, AuthorityOptions{})
	require.NoError(t, err)
	old, err := ca.Issue(Subject{Kind: KindAgent, ID: "agent-1"}, Validity{})
	require.NoError(t, err)
	certFile, keyFile, err := old.Write(home, "agent")
	require.NoError(t, err)
	require.NoError(t, os.Chmod(keyFile, 0o640))
	_, err = LoadRotation(dir)
	require.ErrorIs(t, err, ErrNoRotation)

	rotation, err := StartRotation(dir, Validity{})
	require.NoError(t, err)
	again, err := StartRotation(dir, Validity{})
	require.NoError(t, err)
	require.True(t, rotation.To.Equal(again.To), "a repeated start creates no third authority")
	require.ErrorIs(t, rotation.Finish(), ErrNoRotation)
	require.NoError(t, rotation.Switch())
	renewed, err := Renew(dir, certFile, Validity{})
	require.NoError(t, err)
	info, err := os.Stat(keyFile)
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o640), info.Mode().Perm())

	id, err := Load(certFile, keyFile, filepath.Join(home, CAFile))
	require.NoError(t, err)
	require.Equal(t, old.Subject, id.Subject())
	require.Equal(t, AuthorityID(rotation.To), id.IssuerOf(id.Leaf()))
	verify := func(c *Issued) error {
		_, err := id.VerifyClient([]*x509.Certificate{c.Certificate}, time.Now())
		return err
	}
	require.NoError(t, verify(old), "both authorities are trusted during the rotation")
	id.SetRevoked([]fsm.Revocation{{ID: AuthorityID(rotation.From)}})
	require.ErrorIs(t, verify(old), ErrRevoked)
	require.NoError(t, verify(renewed))
	id.SetRevoked([]fsm.Revocation{{ID: SerialOf(renewed.Certificate)}})
	require.ErrorIs(t, verify(renewed), ErrRevoked)

	require.NoError(t, rotation.Finish())
	stale, _, err := old.Write(t.TempDir(), "agent")
	require.NoError(t, err)
	for file, want := range map[string]error{stale: ErrAuthority, filepath.Join(dir, CAFile): ErrFiles, keyFile: ErrFiles} {
		before, err := os.ReadFile(file)
		require.NoError(t, err)
		_, err = Renew(dir, file, Validity{})
		require.ErrorIs(t, err, want, file)
		after, err := os.ReadFile(file)
		require.NoError(t, err)
		require.Equal(t, before, after, "a refused renewal changes nothing")
	}
}
