// This file tests when the installer works without ssh, and runs the real scripts on machines that are simulated by directories.

package machine

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
)

func TestLocalMachineCheckHonoursSSHConfigAliases(t *testing.T) {
	for settings, want := range map[string]bool{
		"user root\nhostname localhost\nport 22\n":     true,
		"hostname localhost\nport 2222\n":              false,
		"hostname vm\nport 22\n":                       false,
		"hostname localhost\nport 22\nproxyjump far\n": false,
		"": false,
	} {
		require.Equal(t, want, connectsDirectly(settings, "localhost"), settings)
	}
	require.True(t, setup.IsThisMachine(t.Context(), "127.0.1.1"))
	require.False(t, setup.IsThisMachine(t.Context(), "203.0.113.77"))
}

func TestInspectionScriptsReportWhatIsInstalled(t *testing.T) {
	site := t.TempDir()
	for name, script := range map[string]string{"ssh": `shift 4; echo Welcome; DESTDIR=` + site + ` exec sh -c "$2"`, "sudo": `shift; exec "$@"`} {
		require.NoError(t, os.WriteFile(filepath.Join(site, name), []byte("#!/bin/sh\n"+script), 0o700))
	}
	t.Setenv("PATH", site+":"+os.Getenv("PATH"))
	version := setup.Version{Round: 2, ID: "ID", Made: "by o'brien on $(laptop)"}
	_, err := Shell{}.Run(t.Context(), "a", Record, nil, version.String())
	require.NoError(t, err)
	state, err := Shell{}.Inspect(t.Context(), "a", nil)
	require.NoError(t, err)
	require.Equal(t, version, state.Version)

	boot, err := Shell{}.Boot(t.Context(), "a")
	require.NoError(t, err)
	require.Regexp(t, `^[0-9a-f-]{36}/\d+$`, boot.ID)
	require.True(t, boot.Local, "ssh has led back to this machine")

	require.Zero(t, state.Generation)
	for file, want := range map[string]fsm.Generation{
		`var/lib/forgeyard-host/environments/db/filled/state.json {"stamp":{"generation":3,"epoch":9}}`: 3,
		`var/lib/forgeyard-agent/highwater.json {"SchedulerLeader":{"generation":12,"epoch":7}}`:        12,
	} {
		path, text, _ := strings.Cut(site+"/"+file, " ")
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		state, err = Shell{}.Inspect(t.Context(), "a", nil)
		require.NoError(t, err)
		require.Equal(t, want, state.Generation)
		require.NoError(t, os.Remove(path))
	}

	for _, dir := range []string{"db/filled/volumes/rows/base", "db/formatted/volumes/rows/lost+found", "db/empty/data", "web/files/data/uploads"} {
		require.NoError(t, os.MkdirAll(filepath.Join(site, "var/lib/forgeyard-host/environments", dir), 0o700))
	}
	out, err := Shell{}.Run(t.Context(), "a", Volumes, nil)
	require.NoError(t, err)
	require.Equal(t, "Welcome\nfiles db/filled\nfiles web/files\n", string(out))

	const logins, secrets = "/root/.docker/config.json", "/var/lib/forgeyard-host/secrets"
	require.NoError(t, os.MkdirAll(site+secrets+"/web/files", 0o700))
	require.NoError(t, os.MkdirAll(filepath.Dir(site+logins), 0o700))
	for _, step := range []struct{ file, text, want string }{
		{logins, `{"auths": {}}`, ""},
		{secrets + "/web/files/KEY", "value", "credentials " + secrets + "\n"},
		{logins, `{"auths": {"example.org": {"auth": "YTpi"}}}`, "credentials " + secrets + "\ncredentials " + logins + "\n"},
	} {
		require.NoError(t, os.WriteFile(site+step.file, []byte(step.text), 0o600))
		out, err := Shell{}.Run(t.Context(), "a", Credentials, nil)
		require.NoError(t, err)
		require.Equal(t, "Welcome\n"+step.want, string(out))
	}
}
