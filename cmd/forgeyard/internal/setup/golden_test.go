// This file has golden tests for the fleet folder's files and a restore's progress file, because other
// Forgeyard versions read and write them too. UPDATE_GOLDEN=1 rewrites the golden files.

package setup

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/firststart"
)

func requireGolden(t *testing.T, name, have string) {
	path := filepath.Join("testdata", name)
	if os.Getenv("UPDATE_GOLDEN") != "" {
		require.NoError(t, os.WriteFile(path, []byte(have), 0o644))
	}
	want, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, string(want), have)
}

func TestGeneratedFleetFolderMatchesGoldenFiles(t *testing.T) {
	f := writeFolder(t, "daemons: [10.0.0.11]\nagents: [ci.example.org]\ndeploy_hosts: [10.0.0.11]\n", true)
	require.NoError(t, f.SecretKeys().Enable())
	require.NoError(t, f.Tickets().Refound())
	f, err := Open(f.Dir)
	require.NoError(t, err)
	node, err := f.Certificates().Subject("10.0.0.11", Daemon)
	require.NoError(t, err)
	stable := strings.NewReplacer(f.Dir, "DIR", node.Cluster.String(), "CLUSTER")
	random, records := regexp.MustCompile(`^(pki|token)/|\.(crt|keys?|pub|token|sums)$`), regexp.MustCompile(`(manifest|owner|generated|\.json|\.yaml)$`)
	var listing strings.Builder
	require.NoError(t, fs.WalkDir(os.DirFS(f.Dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || strings.HasPrefix(name, "pki/") && strings.Count(name, "/") > 1 {
			return err
		}
		content, err := os.ReadFile(filepath.Join(f.Dir, name))
		switch text := stable.Replace(string(content)); {
		case random.MatchString(name):
			fmt.Fprintf(&listing, "== %s\n", name)
		case records.MatchString(name):
			fmt.Fprintf(&listing, "== %s\n%s", name, text)
		default:
			fmt.Fprintf(&listing, "== %s %.16s\n", name, Digest([]byte(text)))
		}
		return err
	}))
	requireGolden(t, "folder.golden", listing.String())
}

func TestRestoreProgressMatchesGoldenFile(t *testing.T) {
	f := Fleet{Dir: t.TempDir()}
	progress := Progress{
		Snapshot: model.FleetSnapshot{ID: "0123abcd", Time: time.Unix(1900000000, 0).UTC(), Build: "0.7.0", Bytes: 5},
		Replaced: map[string]string{"old": "new", "gone": ""}, Empty: []string{"new"}, Database: "forgeyard on db:5432", Loaded: true,
		Revocations: []model.RevokeRequest{{Holder: "node old", Reason: "forgeyard fleet restore"}},
		Ticket:      &firststart.Restoring{State: []byte("state"), Above: 2, Detail: "from the snapshot 0123abcd"},
	}
	require.NoError(t, f.Backup().SaveProgress(progress))
	text, err := os.ReadFile(filepath.Join(f.Dir, "restore.json"))
	require.NoError(t, err)
	requireGolden(t, "restore.json.golden", string(text))
	read, err := ReadProgress(f.Dir)
	require.NoError(t, err)
	progress.Phase = DataLoaded // The file is as 0.10.0 wrote it, so the phase is inferred.
	require.Equal(t, progress, read)
}
