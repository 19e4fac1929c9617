//go:build e2e

// This file upgrades a fleet of the previous release while it has an environment with volumes and backup snapshots.

package faults

import (
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/released"
	"github.com/forgeyard/forgeyard/testkit/miniotest"
)

const notesEnvironment = "notes/production"

func TestUpgradeKeepsVolumesAndTheirBackups(t *testing.T) {
	t.Parallel()
	t.Cleanup(miniotest.Stop)
	o := startReleased(t, released.Binary(t), fleet.Options{Nodes: 1, Agents: 1, Hosts: 1, Secrets: true})
	old, bucket := o.oldCLI(), miniotest.New(t, nil)
	address, err := url.Parse(bucket.URL)
	require.NoError(t, err)
	old.deployNotes("s3:http://" + address.Query().Get("endpoint") + "/" + bucket.Name)
	old.backUpNote("first", "--init")
	before, stored := old.backUpNote("second"), o.homeRecord()
	o.requireHomeOf(released.Feature)

	o.replace(o.Nodes()[0], o.current)
	o.replaceKeeper()
	o.requireBackupsContinue(before)
	require.Equal(t, stored, o.homeRecord(), "nothing new is stored before the activation")
	o.activate(o.Nodes()[0])
	o.requireNotesAreRestored(before)
}

// deployNotes deploys a service with a volume, which keeps its last three backups in the given repository.
func (o operator) deployNotes(repository string) {
	const settings = `name: %s
hosts: [notes]
rollout: {watch: 0s}
backup:
  repository: '%s'
  cron: '0 0 29 2 *'
  keep: {last: 3}
  secrets: [RESTIC_PASSWORD, AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY]`
	const secrets = "RESTIC_PASSWORD=only-for-restic\nAWS_ACCESS_KEY_ID=" + miniotest.AccessKey +
		"\nAWS_SECRET_ACCESS_KEY=" + miniotest.SecretKey + "\n"
	const service = "run: [sleep, '600']\nvolumes: {files: files}\nhealth: {steady: 100ms}"
	o.insist("host", "label", o.Hosts()[0].Name, "notes")
	o.run("env", "set", o.file("notes.yaml", fmt.Sprintf(settings, notesEnvironment, repository)))
	o.run("secret", "import", "--env", notesEnvironment, o.file("backup.env", secrets))
	o.run("release", "create", "notes", "1", "--file", o.file("service.yaml", service))
	o.run("env", "deploy", notesEnvironment, "1", "--wait")
}

// backUpNote writes a note into the volume, and backs it up. It returns the snapshots, newest first.
func (o operator) backUpNote(note string, flags ...string) (snapshots []string) {
	o.insist("env", "exec", notesEnvironment, "--", "sh", "-c", "echo "+note+" >files/note")
	o.run(append([]string{"env", "backup", notesEnvironment}, flags...)...)
	return strings.Fields(o.run("env", "backup", notesEnvironment, "--list", "-o", "name"))
}

func (o operator) notesFile(name string) string {
	return filepath.Join(o.Hosts()[0].Dir(), "environments", notesEnvironment, name)
}

func (o operator) homeRecord() string {
	text, _ := os.ReadFile(o.notesFile("home.json")) // A missing file is like one that lacks the wanted text.
	return string(text)
}

// requireHomeOf asserts that the home's files have the format of a feature version.
func (o operator) requireHomeOf(feature fsm.FeatureVersion) {
	recorded := `"files"`
	if feature < fsm.Feature7 {
		recorded = `"here":true`
	}
	require.Contains(o.t, o.homeRecord(), recorded)
	_, err := os.Stat(o.notesFile("history.json"))
	require.Equal(o.t, feature >= fsm.Feature8, err == nil, "history.json: %v", err)
}

// requireBackupsContinue takes a third backup, after the two that the earlier release has taken.
func (o operator) requireBackupsContinue(before []string) {
	require.Equal(o.t, before, o.backUpNote("third")[1:])
}

// requireNotesAreRestored restores the snapshots of both releases.
func (o operator) requireNotesAreRestored(before []string) {
	restores := func(note string, snapshot ...string) {
		o.run(append([]string{"env", "restore", "--yes", "--skip-backup", notesEnvironment}, snapshot...)...)
		o.expect(0, note, "env", "exec", notesEnvironment, "--", "cat", "files/note")
	}
	o.await("the home knows its volume", func() bool { return strings.Contains(o.homeRecord(), `"files"`) })
	restores("first", before[1])
	restores("third")
	require.Equal(o.t, before[:1], o.backUpNote("fourth")[2:],
		"the snapshots of the earlier release count as the fleet's own")
	restores("fourth")
	require.FileExists(o.t, o.notesFile("history.json"))
}
