// This file tests parsing the YAML keys `backup`, `uses` and `home`, in the forms that users write.

package servicefile

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestBackupSettingsAreParsedAndValidated(t *testing.T) {
	const repository = "backup: {repository: 's3:https://s3.example.org/b', "
	for text, problem := range map[string]string{
		repository + "secrets: RESTIC_PASSWORD, keep: {daily: 7}, timeout: 2h}": "",
		repository + "secrets: [BACKUP_RESTIC_PASSWORD, AWS_ACCESS_KEY_ID]}":    "",
		"listen: private:5432\nuses: {listen: db/production, port: a/b}":        "",
		"home: false":               "",
		"backup:":                   "",
		repository + "secrets: []}": "add RESTIC_PASSWORD",
		repository + "secrets: [RESTIC_PASSWORD_COMMAND]}":            "one of restic's credentials",
		repository + "secrets: RESTIC_PASSWORD, cron: hourly}":        "backup.cron",
		repository + "secrets: RESTIC_PASSWORD, timeout: 60}":         "needs a unit",
		repository + "secrets: RESTIC_PASSWORD}\nhome: false":         "remove home: false",
		"backup: {repository: /mnt/backups}":                          "would be lost with the host",
		"backup: {repository: 'https://s3.example.org/b'}":            "begin the address with its kind",
		"backup: {repository: 'sftp:me@example.org:/b'}":              "must be a repository kind",
		"backup: {repository: 'rest:https://me:secret@example.org/'}": "would see the password",
		"uses: {db: shop/production}":                                 "cannot use itself",
		"uses: {my_db: db/production}":                                "cannot be a host name",
		"uses: {db: db/production}\nenv: {DB_HOST: a}":                "remove them from env",
	} {
		_, err := ReadEnvironment("env.yaml", strings.NewReader("name: shop/production\nhosts: [a]\n"+text))
		if problem == "" {
			require.NoError(t, err, text)
		} else {
			require.ErrorContains(t, err, problem, text)
		}
	}
}

func TestBackupStepsAreParsedAndValidated(t *testing.T) {
	settings := model.Settings{Name: "db/production", Listen: ":5432", Backup: &model.Backup{Secrets: []string{"RESTIC_PASSWORD"}}}
	for text, problem := range map[string]string{
		"backup: {dump: pg_dump >dumps/db, load: [pg_restore], volumes: dumps}": "",
		"backup: {stop: true}":                         "",
		"backup: postgres":                             "",
		"backup: {kind: redis, check: redis-cli ping}": "",
		"backup: {stop: true, size_varies: true}":      "",
		"backup: postgresql":                           "neither postgres nor redis",
		"backup: {kind: postgres, dump: pg_dump}":      "remove either kind",
		"":                        "does not give a consistent backup",
		"backup: {dump: pg_dump}": "name the volume that the dump writes to",
		"backup: {dump: pg_dump, volumes: [/dumps]}":       "not a path",
		"backup: {dump: pg_dump, volumes: dumps}":          "add backup.load",
		"backup: {dump: save, volumes: [data, dumps]}":     "",
		"backup: {load: psql, stop: true}":                 "add backup.dump",
		"backup: {dump: pg_dump, stop: true}":              "remove either dump or stop",
		"backup: {stop: true}\nsecrets: [RESTIC_PASSWORD]": "must not reach the service: RESTIC_PASSWORD",
	} {
		const database = "run: [postgres]\nprotocol: tcp\nvolumes: {data: data, dumps: dumps}\n"
		_, err := ReadService("service.yaml", strings.NewReader(database+text), func(s model.Service) error { return s.Validate(nil, settings) })
		if problem == "" {
			require.NoError(t, err, text)
		} else {
			require.ErrorContains(t, err, problem, text)
		}
	}
}
