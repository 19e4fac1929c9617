// This file tests the Docker Compose syntax that service.yaml accepts, including entries that are accepted but have no effect.

package servicefile

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDockerComposeSyntaxIsAcceptedOrExplained(t *testing.T) {
	for _, c := range []struct{ written, means, warning string }{
		{`volumes: ["db:/db:rw"]`, "volumes: {db: /db}", ""},
		{`volumes: {db: "/db:rw,Z"}`, "volumes: {db: /db}", ""},
		{"volumes: [{type: volume, source: db, target: /db}]", "volumes: {db: /db}", ""},
		{`volumes: ["db:/db", "db:/db"]`, "volumes: {db: /db}", ""},
		{`volumes: ["db:/uploads", "db:/cache"]`, "volumes: {db: /cache}", "/uploads is not kept"},
		{"volumes: {db: /db, storage: }", "volumes: {db: /db}", "volumes.storage has no path, so nothing is kept in it; write it like volumes: {storage: /app/storage}"},
		{"volumes:\n  storage:", "", "volumes.storage has no path, so nothing is kept in it; write it like volumes: {storage: /app/storage}"},
		{"volumes:\nports:", "", ""},
		{"init: no", "init: false", ""},
	} {
		written, err := revisionOf("image: image\n"+c.written, "")
		require.NoError(t, err, c.written)
		means, err := revisionOf("image: image\n"+c.means, "")
		require.NoError(t, err)
		require.Equal(t, means.ID, written.ID, c.written)
		require.Contains(t, strings.Join(written.Warnings(), "\n"), c.warning)
		require.Equal(t, c.warning == "", len(written.Warnings()) == 0, c.written)
	}
}

func TestVariableInACommandWithoutAShellCausesAWarning(t *testing.T) {
	for written, field := range map[string]string{
		"args: [--password, $SECRET]":               "args",
		`args: [-c, "cache=${SIZE}"]`:               "args",
		"run: [serve, --port=$PORT]":                "run",
		"processes: {web: {args: [--port, $PORT]}}": "processes.web.args",
		"tasks: {dump: {run: [dump, $SECRET]}}":     "tasks.dump.run",
		"run: serve --port $PORT":                   "",
		`run: [tini, --, bash, -c, "serve $PORT"]`:  "",
		`args: [-c, "serve $PORT"]`:                 "",
		`args: [--format, "$remote_addr"]`:          "",
	} {
		rev, err := revisionOf("image: image\nsecrets: [SECRET]\n"+written, "env: {SIZE: 1}")
		require.NoError(t, err, written)
		if warnings := rev.Warnings(); field == "" {
			require.Empty(t, warnings, written)
		} else {
			require.Len(t, warnings, 1, written)
			require.True(t, strings.HasPrefix(warnings[0], field+": "), warnings[0])
		}
	}
}
