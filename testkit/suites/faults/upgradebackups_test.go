//go:build e2e

// This file upgrades a fleet of an earlier release while it has an environment with volumes and backup snapshots.

package faults

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/features"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/released"
	"github.com/forgeyard/forgeyard/testkit/miniotest"
)

func TestUpgradeKeepsVolumesAndTheirBackups(t *testing.T) {
	t.Cleanup(miniotest.Stop)
	for name, from := range map[string]homeRelease{
		"sixth release":            {commit: released.Sixth, recorded: `"here":true`},
		"seventh release":          {commit: released.Seventh, recorded: `"files"`},
		"eighth release":           {commit: released.Eighth, recorded: `"files"`, hasHistory: true},
		"ninth release":            {commit: released.Ninth, recorded: `"files"`, hasHistory: true},
		"tenth release":            {commit: released.Tenth, recorded: `"files"`, hasHistory: true},
		"eleventh release":         {commit: released.Eleventh, recorded: `"files"`, hasHistory: true},
		"unactivated last release": {commit: released.Eleventh, recorded: `"files"`, hasHistory: true, viaLast: true},
		"last release":             {commit: features.PreviousRelease, recorded: `"files"`, hasHistory: true},
	} {
		if !released.InTier(from.commit) {
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			upgradeHome(t, from)
		})
	}
}

// homeRelease describes what an earlier Forgeyard version stores on an environment's home host.
type homeRelease struct {
	commit     string
	recorded   string // home.json is complete once it contains this text.
	hasHistory bool   // whether this Forgeyard release writes history.json
	viaLast    bool   // whether the fleet first runs the previous release, without activating its feature version
}

func upgradeHome(t *testing.T, from homeRelease) {
	const name = "notes/production"
	o := startReleased(t, released.BinaryOf(t, from.commit), fleet.Options{Nodes: 1, Agents: 1, Hosts: 1, Secrets: true})
	old, h, dir := o.oldCLI(), o.Hosts()[0], t.TempDir()
	write := func(name, text string) string {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		return filepath.Join(dir, name)
	}
	bucket := miniotest.New(t, nil)
	address, err := url.Parse(bucket.URL)
	require.NoError(t, err)
	old.insist("host", "label", h.Name, "notes")
	old.run("env", "set", write("notes.yaml", fmt.Sprintf("name: %s\nhosts: [notes]\nrollout: {watch: 0s}\nbackup: {repository: 's3:http://%s/%s', "+
		"cron: '0 0 29 2 *', keep: {last: 3}, secrets: [RESTIC_PASSWORD, AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY]}", name, address.Query().Get("endpoint"), bucket.Name)))
	old.run("secret", "import", "--env", name, write("backup.env",
		fmt.Sprintf("RESTIC_PASSWORD=only-for-restic\nAWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s\n", miniotest.AccessKey, miniotest.SecretKey)))
	old.run("release", "create", "notes", "1", "--file", write("service.yaml", "run: [sleep, '600']\nvolumes: {files: files}\nhealth: {steady: 100ms}"))
	old.run("env", "deploy", name, "1", "--wait")
	backUp := func(note string, flags ...string) (snapshots []string) {
		old.insist("env", "exec", name, "--", "sh", "-c", "echo "+note+" >files/note")
		old.run(append([]string{"env", "backup", name}, flags...)...)
		return strings.Fields(old.run("env", "backup", name, "--list", "-o", "name"))
	}
	restores := func(note string, snapshot ...string) {
		o.run(append([]string{"env", "restore", "--yes", "--skip-backup", name}, snapshot...)...)
		o.expect(0, note, "env", "exec", name, "--", "cat", "files/note")
	}
	record := func() string {
		text, _ := os.ReadFile(filepath.Join(h.Dir(), "environments", name, "home.json"))
		return string(text)
	}
	handovers := 0
	upgrade := func(binary string) {
		o.replace(o.Nodes()[0], binary)
		require.NoError(t, errors.Join(h.Link.Kill(), h.Link.Start(), syscall.Kill(h.Keeper.PID(), syscall.SIGUSR2)))
		handovers++
		o.await("the new keeper has connected", func() bool {
			hosts, _ := o.try("host", "list", "-o", "json")
			log, _ := os.ReadFile(h.Keeper.LogFile())
			connected := strings.Contains(hosts, `"present": true`) && strings.Contains(hosts, `"external-databases"`)
			return connected && strings.Count(string(log), "took over from the last binary") == handovers
		})
		old.exe = binary
	}
	backUp("first", "--init")
	if from.viaLast {
		upgrade(released.Binary(t))
	}
	before, stored := backUp("second"), record()
	require.Contains(t, stored, from.recorded)
	history := filepath.Join(h.Dir(), "environments", name, "history.json")
	_, err = os.Stat(history)
	require.Equal(t, from.hasHistory, err == nil, "history.json: %v", err)

	upgrade(o.current)
	require.Equal(t, before, backUp("third")[1:])
	if from.commit == features.PreviousRelease {
		require.Equal(t, stored, record(), "nothing new is stored before the activation")
	}

	o.activate(o.Nodes()[0])
	o.await("the home knows its volume", func() bool { return strings.Contains(record(), `"files"`) })
	restores("first", before[1])
	restores("third")
	require.Equal(t, before[:1], backUp("fourth")[2:], "the snapshots of the earlier release count as the fleet's own")
	restores("fourth")
	require.FileExists(t, history)
}
