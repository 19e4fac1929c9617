// This file tests who may change the secrets of a backup, and that nobody does so by accident.

package services

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestBackupKeysAreNotReplacedByAccidentOrByADeveloper(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const accident = "FY-SECRET-007"
		w.startDatabase(dumping)
		withBackup := w.withBackup()
		w.set(func(s *model.Settings) {
			withBackup(s)
			s.Backup.Secrets = []string{"RESTIC_PASSWORD", "AWS_ACCESS_KEY_ID"}
		})
		admin, developer := &pipeline{w: w, admin: true}, w.withToken("colleague", "--developer", "shop")
		secret := func(args ...string) []string { return append(append([]string{"secret"}, args...), "--env", production) }
		bucket, mail := w.fileWith("AWS_ACCESS_KEY_ID=for-the-bucket"), w.fileWith("AWS_ACCESS_KEY_ID=for-the-mail\nSMTP_PASSWORD=for-the-mail")
		admin.exits(0, "", secret("import", w.fileWith("AWS_ACCESS_KEY_ID=mistyped"))...)
		admin.exits(0, "", secret("import", bucket)...) // No backup has proved the earlier value.
		w.runTask(model.BackupTask, model.CommandSucceeded)

		stored := admin.exits(0, "", secret("list", "-o", "json")...)
		for _, args := range [][]string{
			secret("import", mail), secret("import", mail, "--backup-keys"), secret("set", "RESTIC_PASSWORD", "--from-file", bucket),
			secret("remove", "AWS_ACCESS_KEY_ID"), secret("revert", "AWS_ACCESS_KEY_ID"), {"env", "backup", production, "--secrets", mail},
		} {
			developer.exits(cli.ExitDenied, "env.manage", args...)
		}
		admin.exits(1, accident, secret("import", mail)...)
		admin.exits(1, accident, secret("import", w.fileWith("RESTIC_PASSWORD=of-another-project\nOTHER=value"))...)
		admin.exits(1, accident, secret("set", "RESTIC_PASSWORD", "--from-file", mail)...)
		admin.exits(1, accident, secret("set", "AWS_ACCESS_KEY_ID", "--from-file", mail)...)
		developer.exits(0, "", secret("import", bucket)...)
		require.Equal(t, stored, admin.exits(0, "", secret("list", "-o", "json")...))

		developer.exits(0, "SMTP_PASSWORD", secret("set", "SMTP_PASSWORD", "--from-file", mail)...)
		admin.exits(0, "AWS_ACCESS_KEY_ID as version 3", secret("import", mail, "--backup-keys")...)
		admin.exits(0, "", "env", "backup", production, "--secrets", bucket)
		admin.exits(0, "as version 4", secret("import", bucket)...)
	})
}
