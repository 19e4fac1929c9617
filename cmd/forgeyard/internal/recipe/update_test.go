// This file tests updates of the files that earlier releases have written, which are in testdata.

package recipe

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func enterOldProject(t *testing.T, edits string) {
	f := scriptFolder{t, t.TempDir()}
	require.NoError(t, os.CopyFS(f.dir, os.DirFS("testdata/0.10.0")))
	t.Chdir(f.dir)
	out, err := f.run(edits)
	require.NoError(t, err, out)
}

// updateAll updates the three folders without flags, and returns the outcomes by path.
func updateAll(t *testing.T) map[string]Outcome {
	database, err := StoreIn("postgres", "blog-db/live")
	require.NoError(t, err)
	require.NoError(t, Postgres(database).Check())
	queue, err := StoreIn("redis", "queue/live")
	require.NoError(t, err)
	request, err := StagingRequest{Environment: "blog/trial"}.CompleteFrom("trial")
	require.NoError(t, err)
	trial, err := NewStaging(request)
	require.NoError(t, err)
	all := map[string]Outcome{}
	for dir, r := range map[string]Recipe{"postgres": Postgres(database), "redis": Redis(queue), "trial": trial} {
		outcomes, err := Update(dir, r)
		require.NoError(t, err)
		for _, o := range outcomes {
			all[o.Path] = o
		}
	}
	return all
}

func kept(outcomes map[string]Outcome) (paths []string) {
	for path, o := range outcomes {
		if o.State == Kept {
			paths = append(paths, path)
		}
	}
	return paths
}

func TestUpdateReplacesUneditedFilesAndKeepsTheirParameters(t *testing.T) {
	enterOldProject(t, `sed -i 's|s3:https://s3.example.org/blog|rest:https://example.org|; s/$/\r/' postgres/* trial/*.sh`)
	require.Empty(t, kept(updateAll(t)))
	assert.NoFileExists(t, "trial/copies.sh")
	assert.Contains(t, string(read(t, "trial", "refill.sh")), " --share SECRET_KEY_BASE,SALT --original-domain 'blog.example.org' ")
	want := Postgres{Environment: "blog-db/live", Application: "blog/live", Labels: []string{"data"}, Port: 5442, Repository: "rest:https://example.org/db"}
	want.presentSecrets = []string{"RESTIC_PASSWORD", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"}
	fresh := t.TempDir()
	write(t, fresh, want)
	for _, name := range []string{"install.sh", "service.yaml", "environment.yaml"} {
		assert.Equal(t, string(read(t, fresh, name)), string(read(t, "postgres", name)))
	}
	for path, o := range updateAll(t) {
		assert.Equal(t, Unchanged, o.State, path)
	}
	_, err := StoreIn("postgres", "db/production")
	assert.ErrorContains(t, err, "blog-db/live")
}

func TestUpdateKeepsEditedFilesAndShowsTheDifferences(t *testing.T) {
	for edit, want := range map[string][]string{
		`sed -i 's/^drain: 90s/drain: 5m/' postgres/service.yaml`:                   {"postgres/service.yaml"},
		`sed -i 's/^image: .*/image: postgres:16/' postgres/service.yaml`:           {"postgres/service.yaml"},
		`sed -i 's/daily: 30/daily: 90/' postgres/environment.yaml`:                 {"postgres/environment.yaml"},
		`echo 'notify-the-team' >>redis/install.sh`:                                 {"redis/install.sh"},
		`sed -i 's|^fill blog-db/trial|&\nanonymize|' trial/refill.sh`:              {"trial/refill.sh"},
		`sed -i 's|}/postgres"|}/postgres?pool=5"|' trial/refill.sh`:                {"trial/refill.sh"},
		`echo 'export FORGEYARD_ENDPOINTS=https://b.example.org' >>trial/copies.sh`: {"trial/refill.sh", "trial/remove.sh"},
	} {
		t.Run("", func(t *testing.T) {
			enterOldProject(t, edit)
			before := read(t, ".", want[0])
			outcomes := updateAll(t)
			require.ElementsMatch(t, want, kept(outcomes), edit)
			assert.Equal(t, before, read(t, ".", want[0]))
			assert.Regexp(t, `(?m)^-[^-](?s:.*)^\+[^+]`, outcomes[want[0]].Diff)
			assert.Equal(t, filepath.Dir(want[0]) == "trial", exists("trial/copies.sh"), edit)
		})
	}
}

func TestUpdateAddsTheConnectionCheckAndKeepsTheNamesOfStoredKeys(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, os.DirFS("testdata/0.11.0/postgres")))
	before := read(t, dir, "environment.yaml")
	found, err := StoreIn(dir, "blog-db/live")
	require.NoError(t, err)
	_, err = Update(dir, Postgres(found))
	require.NoError(t, err)
	assert.Equal(t, string(before), string(read(t, dir, "environment.yaml")))
	assert.Contains(t, string(read(t, dir, "service.yaml")), "client_connection_check_interval",
		"released.txt lacks %s", fingerprint(read(t, dir, "service.yaml"), Postgres(found).names()))

	found.presentSecrets = nil
	fresh := t.TempDir()
	write(t, fresh, Postgres(found))
	e, err := readEnvironment(filepath.Join(fresh, "environment.yaml"))
	require.NoError(t, err)
	assert.Contains(t, e.Backup.Secrets, "BACKUP_AWS_ACCESS_KEY_ID")
}
