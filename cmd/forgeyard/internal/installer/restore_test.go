// This file tests how a restore uses information that is more recent than the backup being restored.

package installer_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/restore"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/transport/pki"
)

func TestRestorePicksAHigherGenerationThanAnySurvivingMachine(t *testing.T) {
	withFleet(t, func(t *testing.T, w *memory, dir string) {
		w.backUp(dir)
		w.lose()
		w.machines["h"].Generation = 7
		_, err := w.restore(t.Context(), dir, nil)
		require.NoError(t, err)
		require.EqualValues(t, 7, w.above)
	})
}

func TestRestoreWarnsIfTheSnapshotHasARetiredCA(t *testing.T) {
	withFleet(t, func(t *testing.T, w *memory, dir string) {
		notes := func(dir string) string {
			r := w.newRestore(dir, restore.Options{})
			defer r.Close()
			p, err := r.Drill(t.Context())
			require.NoError(t, err)
			return strings.Join(p.Notes, "\n")
		}
		trustedBy := func(dir string) []byte {
			bundle, err := os.ReadFile(filepath.Join(dir, "pki", pki.CAFile))
			require.NoError(t, err)
			return bundle
		}
		w.backUp(dir)
		before, old := w.snapshot, trustedBy(dir)
		time.Sleep(24 * time.Hour)
		rotation, err := pki.StartRotation(filepath.Join(dir, "pki"), pki.Validity{})
		require.NoError(t, err)
		require.NotContains(t, notes(dir), "retired", "the rotation has only begun")
		during, err := setup.Fleet{Dir: dir}.Backup().Archive(w.recovery)
		require.NoError(t, err)
		w.snapshot, w.machines["h"].Authorities = during.Content, [][]byte{old}
		require.NotContains(t, notes(dir), "retired", "a machine that has missed the rotation proves nothing")
		w.snapshot = before
		require.NoError(t, rotation.Switch())
		require.NoError(t, rotation.Finish())
		require.Contains(t, notes(dir), "retired certificate authority, which the folder")

		elsewhere := filepath.Join(t.TempDir(), "new")
		require.NotContains(t, notes(elsewhere), "retired")
		w.machines["h"].Authorities = [][]byte{trustedBy(dir)}
		require.Contains(t, notes(elsewhere), "retired certificate authority, which h no longer trusts")

		w.machines["h"].Authorities = nil
		archive, err := setup.Fleet{Dir: dir}.Backup().Archive(w.recovery)
		require.NoError(t, err)
		w.snapshot, w.newerSnapshot = before, archive.Content
		require.Contains(t, notes(elsewhere), "which the newest snapshot no longer trusts")
	})
}

func TestResumedRestoreMentionsThatANewerSnapshotExists(t *testing.T) {
	withFleet(t, func(t *testing.T, w *memory, dir string) {
		w.backUp(dir)
		w.lose()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		w.changes, w.interruptAt, w.interrupt = nil, 1, cancel
		_, err := w.restore(ctx, dir, nil)
		require.ErrorIs(t, err, context.Canceled)

		w.newerSnapshot = w.snapshot
		_, err = w.restore(t.Context(), dir, nil)
		require.NoError(t, err)
		require.Contains(t, w.said, "the newer snapshot "+newerID+" exists")
	})
}

func TestChangingBackupS3KeysWarnsIfTheArtifactStoreStillUsesTheOldKeys(t *testing.T) {
	withFleet(t, func(t *testing.T, w *memory, dir string) {
		keys := func(id string) (r setup.Recovery) {
			r.Secrets = map[string]string{"AWS_ACCESS_KEY_ID": id, "AWS_SECRET_ACCESS_KEY": id + "-secret"}
			return r
		}
		file := filepath.Join(dir, "files/daemon/environment")
		require.NoError(t, os.WriteFile(file, []byte("AWS_ACCESS_KEY_ID=old\nAWS_SECRET_ACCESS_KEY='old-secret'\n"), 0o600))
		require.Empty(t, installer.Backups{Fleet: w.open(dir).Fleet}.StaleKeysWarning(keys("old"), keys("new")), "the store is a directory")
		edit(t, dir, "settings.ron", "file:///store", "s3://store?endpoint=127.0.0.1:1")
		backups := installer.Backups{Fleet: w.open(dir).Fleet}
		require.Contains(t, backups.StaleKeysWarning(keys("old"), keys("new")), file)
		require.Empty(t, backups.StaleKeysWarning(keys("old"), keys("old")))
		require.Empty(t, backups.StaleKeysWarning(keys("other"), keys("new")), "the daemons have keys of their own")
	})
}

func TestRecoverySucceedsOnlyWhenAllWorksAndNamesTheAgeOfItsData(t *testing.T) {
	withApps(t, func(t *testing.T, w *memory, dir string) {
		require.ErrorIs(t, w.takeLastBackup(w.before("record-move"), dir), context.Canceled) // This only takes every backup.
		w.replaceServers(w.savedApps, w.savedCluster)
		w.blocked, w.crashing = "shop/live", "blog/live"
		outcome, err := w.restoreWithData(t.Context(), dir)
		require.ErrorContains(t, err, "sudo ufw allow 6379")
		require.ErrorContains(t, err, "forgeyard env status blog/live")
		require.Equal(t, []string{"cache/live", "db/live"}, outcome.Revived)

		w.blocked, w.crashing, w.changes = "", "", nil
		outcome, err = w.restoreWithData(t.Context(), dir)
		require.NoError(t, err)
		require.Equal(t, monday, outcome.Data["db/live"])
		require.Subset(t, w.changes, []string{"back up db/live", "back up shop/live", "back up blog/live"})
	})
}
