//go:build e2e

// This file sets up a test installation that backs itself up with the real restic and pg_dump. It also has helpers that inject faults.

package install

import (
	"fmt"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/miniotest"
	"github.com/forgeyard/forgeyard/testkit/postgres"
	"github.com/forgeyard/forgeyard/testkit/programs"
)

const (
	asAdmin = ". fleet/env; "
	restore = "forgeyard fleet restore shop.recovery --confirm shop" + adminURL
)

func TestMain(m *testing.M) {
	defer miniotest.Stop()
	m.Run()
}

type backupSite struct {
	*site
	bucket     miniotest.Bucket
	repository string
}

// newBackupSite returns a test site in which restic, pg_dump, pg_restore and ssh are wrapped in
// scripts. Each script first runs any commands that the test has set with the hook method.
func newBackupSite(t testing.TB, restic string, settings ...string) backupSite {
	s := backupSite{site: newSite(t, settings...), bucket: miniotest.New(t, nil)}
	address, err := url.Parse(s.bucket.URL)
	require.NoError(t, err)
	s.repository = "s3:http://" + address.Query().Get("endpoint") + "/" + s.bucket.Name + "/fleet"
	s.installPrograms(restic)
	return s
}

// installPrograms writes the bucket's keys, and puts the programs of a backup on the PATH, each with an empty hook.
func (s backupSite) installPrograms(restic string) {
	t := s.t
	s.write("backup.env", fmt.Sprintf("RESTIC_PASSWORD=only-for-restic\nAWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s\n", miniotest.AccessKey, miniotest.SecretKey))
	s.run("mv bin/ssh bin/login")
	paths := map[string]string{"restic": restic, "ssh": filepath.Join(s.dir, "bin/login")}
	for _, name := range []string{"pg_dump", "pg_restore"} {
		tool, err := s.pg.Tool(t.Context(), name)
		require.NoError(t, err)
		paths[name] = tool.Path
	}
	for name, path := range paths {
		s.hook(name, "")
		s.write("bin/"+name, fmt.Sprintf("#!/bin/sh\nSITE=%s real=%s\ncase $1 in *version) ;; *) . $SITE/%s.hook ;; esac\nexec $real \"$@\"\n", s.dir, path, name))
	}
}

func debianRestic(t testing.TB) string { return programs.Find(t, "restic") }

func (s backupSite) write(name, text string) {
	require.NoError(s.t, os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o755))
}

func (s backupSite) hook(program, lines string) { s.write(program+".hook", lines+"\n") }

// hold makes a program block whenever it is run with the given first argument. It returns two
// functions: "reached" waits until the program is blocked, and "release" unblocks it.
func (s backupSite) hold(program, firstArgument string) (reached, release func()) {
	s.run("rm -f " + program + ".held")
	s.hook(program, fmt.Sprintf("case $1 in %s) touch $SITE/%s.held; while [ -e $SITE/%[2]s.held ]; do sleep 0.1; done ;; esac", firstArgument, program))
	return func() { s.await("test -e " + program + ".held") }, func() { s.hook(program, ""); s.run("rm " + program + ".held") }
}

func (s backupSite) init(machines string) {
	s.run("forgeyard init --name shop --cas file:///mnt/shared/forgeyard " + machines + adminURL)
}

// guide returns the shell commands under a heading of a manual page, with the example backup repository replaced by the test's.
func (s backupSite) guide(page, heading string) string {
	return strings.ReplaceAll(manualPage(s.t, page, heading), "s3:https://s3.example.org/backups/fleet", s.repository)
}

func (s backupSite) setUpBackup() string {
	out := s.run(s.guide("recovery", "Back up the fleet"))
	s.cheapenKey()
	return out
}

// backUp returns the id of a new snapshot.
func (s backupSite) backUp(flags string) string {
	_, id, _ := strings.Cut(s.run("forgeyard fleet backup -o name "+flags), "snapshot/")
	return strings.TrimSpace(id)
}

func (s backupSite) restic(line string) string {
	const password = `RESTIC_PASSWORD=$(tr -d ' \r\n' <shop.recovery | sed 's/.*RECOVERY://; s/:END.*//' | base64 -d | jq -r .secrets.RESTIC_PASSWORD)`
	return s.run("set -a; . ./backup.env; " + password + "; RESTIC_REPOSITORY=" + s.repository + "; " + line)
}

func (s backupSite) snapshots() []string {
	return strings.Fields(s.restic("restic list snapshots --no-lock --quiet"))
}

// kill ends all processes of a machine at once.
func (s backupSite) kill(host int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, key := range slices.Collect(maps.Keys(s.running)) {
		if root, unit, _ := strings.Cut(key, " "); root == s.root(host) {
			_ = s.running[key].cmd.Process.Kill() // The process may have exited already.
			<-s.running[key].done
			delete(s.running, key)
			require.NoError(s.t, os.RemoveAll(filepath.Join(root, unit+".running")))
		}
	}
}

// lose simulates the loss of a fleet. It stops the machines, and deletes the database and its roles, the artifact store and the fleet folder.
func (s backupSite) lose(hosts ...int) {
	for _, host := range hosts {
		s.kill(host)
	}
	s.sql(postgres.Superuser, "DROP DATABASE forgeyard WITH (FORCE)")
	s.sql(postgres.Superuser, "DROP ROLE forgeyard_owner, forgeyard_app")
	s.run("rm -rf fleet /mnt/shared/forgeyard")
}
