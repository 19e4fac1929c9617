// This file tests archiving the fleet folder, and reading a recovery file that a password manager has reformatted.

package setup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/fleetbackup"
	"github.com/forgeyard/forgeyard/testkit/corpus"
)

func someRecovery(t testing.TB) Recovery {
	//lint:ignore SA1019 the manual decrypts with Debian's age, which has no hybrid keys
	key, err := age.GenerateX25519Identity()
	require.NoError(t, err)
	return Recovery{Cluster: cluster.NewClusterID(), Key: key.String(), Repository: fleetbackup.Repository{
		Address: "s3:https://s3.example.org/backups", Secrets: map[string]string{"RESTIC_PASSWORD": ` two  "words" `},
	}}
}

func TestRecoveryFileStaysReadableAfterWhitespaceChanges(t *testing.T) {
	r := someRecovery(t)
	text := string(r.text())
	for _, changed := range []string{
		strings.ReplaceAll(text, "\n", "\r\n"), strings.ReplaceAll(text, "\n", " "), strings.ReplaceAll(text, "\n", ""),
		strings.ReplaceAll(text, " ", "\u00a0"), strings.ReplaceAll(text, "\n", " \u200b\n\n\t"), "\ufeffNote: \"" + text + "\" added later",
		"\xff\xfe" + strings.Join(strings.Split(text, ""), "\x00") + "\x00",
	} {
		read, err := parseRecovery([]byte(changed))
		require.NoError(t, err, changed)
		require.Equal(t, r, read)
	}
}

func TestTruncatedOrModifiedRecoveryFileIsRefused(t *testing.T) {
	text := strings.TrimSpace(string(someRecovery(t).text()))
	for i := strings.Index(text, "RECOVERY:"); i < len(text); i++ {
		_, err := parseRecovery([]byte(text[:i]))
		require.Error(t, err)
		_, err = parseRecovery([]byte(text[:i] + text[i+1:]))
		require.Equal(t, text[i] > ' ', err != nil, "without byte %d", i)
	}
	_, err := parseRecovery([]byte(text + text))
	require.ErrorContains(t, err, "more than one")
}

func FuzzRecovery(f *testing.F) {
	text := string(Recovery{Cluster: cluster.NewClusterID(), Repository: someRecovery(f).Repository}.text())
	for name, seed := range map[string]string{
		"whole": text, "one-line": strings.ReplaceAll(text, "\n", " "), "cut": text[:len(text)-20], "twice": text + text, "empty": "",
	} {
		corpus.Add(f, name, []byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		if r, err := parseRecovery(text); err == nil {
			again, err := parseRecovery(r.text())
			require.NoError(t, err)
			require.Equal(t, r, again)
		}
	})
}

func TestFleetFolderArchiveDecryptsOnlyWithItsRecoveryKey(t *testing.T) {
	f, r, elsewhere, out := Fleet{Dir: t.TempDir()}, someRecovery(t), t.TempDir(), t.TempDir()
	require.NoError(t, os.Symlink(elsewhere, pkiDir(f.Dir)))
	kept := map[string]bool{"pki/ca.key": true, "hosts/a/daemon/node.key": true, "fleet.yaml": true, "hosts/a/forgeyard": false, "data/raft": false}
	for name := range kept {
		require.NoError(t, create(filepath.Join(f.Dir, name), []byte(name)))
	}
	archive, err := f.Backup().Archive(r)
	require.NoError(t, err)
	require.ErrorIs(t, someRecovery(t).unpack(archive.Content, out), errRecoveryFile)
	require.Error(t, r.unpack(archive.Content[:len(archive.Content)-1], out))
	require.NoError(t, r.unpack(archive.Content, out))
	for name, want := range kept {
		require.Equal(t, want, exists(filepath.Join(out, name)), name)
	}
	require.True(t, Fleet{Dir: out}.Backup().Descends(archive.Digest))
}

func TestRenamingAMachineUpdatesEveryMentionInFleetYAML(t *testing.T) {
	f := Fleet{Dir: t.TempDir()}
	const text = "daemons: [old] # ours\nagents: [old]\ntrusted_agents: [old]\ndeploy_hosts: [old]\nagent_flags: {old: [--slots, \"1\"]}\n" +
		"docker_access: [old-trusted]\nprivate_addresses: {old: local}\n"
	require.NoError(t, create(descriptionFile(f.Dir), []byte(text)))
	require.NoError(t, f.Rename("old", "new"))
	renamed, err := os.ReadFile(descriptionFile(f.Dir))
	require.NoError(t, err)
	require.Equal(t, strings.ReplaceAll(text, "old", "new"), string(renamed))
}
