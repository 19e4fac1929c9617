//go:build e2e

// This file tests moves that are interrupted or given up, with the real restic and PostgreSQL.

package install

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/released"
)

const (
	lastBackup   = "forgeyard fleet backup --last --yes"
	restoreOnNew = restore + " --data --dir new --database moved --cas file:///mnt/shared/moved --replace 10.0.0.11=10.0.0.12"
)

// newMovingSite installs and backs up one daemon with the given program. A release stands for the fleet's data.
// It has no deploy host, which would need root, so package hosts shows what happens to volumes, and removes the old server.
func newMovingSite(t *testing.T, program string, settings ...string) backupSite {
	s := newBackupSite(t, debianRestic(t), settings...)
	s.run("forgeyard() { command " + program + ` "$@"; }
		forgeyard init --name shop --cas file:///mnt/shared/forgeyard --daemon 10.0.0.11` + adminURL + `; forgeyard fleet apply; . fleet/env
		echo monday >file; forgeyard release create shop 1 --file file
		forgeyard fleet backup --recovery-file shop.recovery --secrets backup.env --init ` + s.repository)
	s.cheapenKey()
	return s
}

// killAt runs a command, and kills it as soon as the fleet calls a program with matching arguments.
func (s backupSite) killAt(program, arguments, command string) {
	s.hook(program, fmt.Sprintf(`case "$*" in %s) touch $SITE/killed; kill -9 $(cat $SITE/pid); exit 1 ;; esac`, arguments))
	out, _ := s.try("echo $$ >pid; exec " + command)
	s.hook(program, "")
	require.NoError(s.t, os.Remove(filepath.Join(s.dir, "killed")), out)
}

func TestMoveAndRestoreOfThePreviousReleaseAreFinished(t *testing.T) {
	t.Parallel()
	previous := released.Binary(t)
	s := newMovingSite(t, previous)
	asPrevious := func(command string) string { return strings.Replace(command, "forgeyard", previous, 1) }

	s.hook("pg_dump", `! grep -qs '"complete":true' $SITE/fleet/last-backup.json || exit 1`)
	s.refuses(asPrevious(lastBackup), "has not finished")
	s.hook("pg_dump", "")
	s.run(lastBackup)

	s.killAt("ssh", "*'# install '*", asPrevious(restoreOnNew))
	require.Contains(t, s.run(restoreOnNew), "continuing the restore")
	s.run(". new/env; forgeyard release show shop 1; forgeyard release create shop 2 --file file")
	s.run("test ! -e new/restore.json -a ! -e new/last-backup.json")
}

func TestSecondMoveStartsOverFromTheNewerSnapshot(t *testing.T) {
	t.Parallel()
	s := newMovingSite(t, "forgeyard")
	require.Regexp(t, `PostgreSQL \d+`, s.run(lastBackup))
	s.refuses(asAdmin+"forgeyard release create shop 2 --file file", "FY-CLI-008")
	s.killAt("restic", "init*", restoreOnNew)

	s.run(asAdmin + "forgeyard fleet backup --resume --yes; echo tuesday >file; forgeyard release create shop 2 --file file")
	s.refuses(restoreOnNew+" --start-over", "fleet backup --last")
	s.run(lastBackup)
	s.refuses(restoreOnNew, "--start-over")

	s.run(restoreOnNew + " --start-over; . new/env; forgeyard release show shop 2")
	s.run("test ! -e new/restore.json -a ! -e new/last-backup.json")
}
