// This file tests the edits of the user's files after env replicate.

package recipe

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestServersFileBecomesThatOfADatabaseElsewhere(t *testing.T) {
	x := model.External{
		URLSecret: "DATABASE_URL", Disk: "/var/lib/postgresql",
		Authority: "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----",
	}
	for _, edit := range []func(string) string{
		func(text string) string { return text },
		func(text string) string { return strings.ReplaceAll(text, "\n", "\r\n") },
		func(text string) string { return text + "home: true\nrollout:\n  # ours\n  absent: 0\n  watch: 5s" },
		func(text string) string { return text + "access:\n  addresses: [10.0.0.0/8]\nrollout: {absent: 2}" },
	} {
		f := newScriptFolder(t, plainPostgres())
		t.Chdir(f.dir)
		text := edit(string(read(t, f.dir, settingsTemplate))) + "\n# the user's note\n"
		f.put(settingsTemplate, text)
		before, err := readEnvironment(settingsTemplate)
		require.NoError(t, err)
		for _, want := range [][]string{{settingsTemplate}, nil} {
			edited, isDone := MakeFileExternal(before.Name, x)
			require.True(t, isDone, text)
			assert.Equal(t, want, edited)
		}
		after, err := readEnvironment(settingsTemplate)
		require.NoError(t, err)
		assert.Equal(t, AsExternal(before.Settings, x), after.Settings)
		assert.Contains(t, string(read(t, f.dir, settingsTemplate)), "# the user's note")
	}
}

func TestOneOfSeveralFilesOfAnApplicationIsNotEdited(t *testing.T) {
	f := scriptFolder{t, t.TempDir()}
	t.Chdir(f.dir)
	const text = "name: shop/production\nhosts: [web]\nrollout: {backup_first: [db/production]}\n"
	f.put("production.yaml", text)
	_, isDone := AllowAbsentHost("shop/production")
	require.True(t, isDone)
	assert.Contains(t, string(read(t, f.dir, "production.yaml")), "{absent: 1, backup_first: [db/production]}")

	f.put("other-fleet.yaml", text)
	_, isDone = AllowAbsentHost("shop/production")
	assert.False(t, isDone)
	assert.Equal(t, text, string(read(t, f.dir, "other-fleet.yaml")))
}
