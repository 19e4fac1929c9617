// This file has what the recipes for PostgreSQL and Redis share.

package recipe

import (
	"errors"
	"io/fs"
	"strings"
)

// Store describes a server that keeps an application's data on one host.
type Store struct {
	Environment string
	// Application names the environment that uses this data server and is given its URL.
	Application string
	Labels      []string
	// Port is the port on which the server listens at the host's private address.
	Port int
	// Repository is the address of the restic repository for backups, or "".
	Repository string
	// External is true for a database elsewhere. Authority may then hold the certificates that its server's comes from.
	External  bool
	Authority string
	// Patroni is true for a database that the installation creates in the fleet's Patroni.
	Patroni bool
	// present is the repository that the folder already has. Its user may have chosen another kind than S3.
	present string
	// presentSecrets names the backup's secrets in that folder. An update keeps them, because the fleet stores the
	// values under those names. Up to 0.11.0 they had no prefix.
	presentSecrets []string
}

// BackupSecrets lists the names of the backup's secrets. Their prefix leaves the plain names to the service.
func (s Store) BackupSecrets() string {
	if s.presentSecrets != nil {
		return strings.Join(s.presentSecrets, ", ")
	}
	return "BACKUP_RESTIC_PASSWORD, BACKUP_AWS_ACCESS_KEY_ID, BACKUP_AWS_SECRET_ACCESS_KEY"
}

func (s Store) check(folder string, r Recipe) error {
	if err := checkEnvironment("ENV", s.Environment); err != nil {
		return err
	}
	if err := checkEnvironment("--app", s.Application); err != nil {
		return err
	}
	if s.Application == s.Environment {
		return errors.New("--app: the application cannot share the server's environment; " +
			"the server needs an environment of its own, such as db/production or redis/production")
	}
	if s.Repository == s.present {
		return checkDescription(folder, r, "")
	}
	return checkDescription(folder, r, s.Repository)
}

// storeFiles renders a database recipe's templates, and adds a password file. If no password file exists, as in a fresh Git checkout,
// a new password is generated. That is harmless, because install.sh never replaces a password that the fleet already stores.
func storeFiles(folder string, r Recipe, existing fs.FS) ([]File, error) {
	password, err := secret(existing, "password", newPassword)
	if err != nil {
		return nil, err
	}
	rendered, err := render(folder, r)
	return append([]File{ignoreSecrets(), password}, rendered...), err
}
