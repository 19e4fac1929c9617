// This file is the recipe for PostgreSQL on one host, with hourly dumps.

package recipe

import (
	"crypto/rand"
	"errors"
	"io/fs"
)

// Postgres describes a database beside an application.
type Postgres struct {
	Environment string
	// Application is the environment that gets the database's URL.
	Application string
	Labels      []string
	// Port is the one on the host's private address.
	Port int
	// Repository is restic's address for the dumps, or "".
	Repository string
}

// Check returns an error that names the first invalid flag or field.
func (p Postgres) Check() error {
	if err := checkEnvironment("ENV", p.Environment); err != nil {
		return err
	}
	if err := checkEnvironment("--app", p.Application); err != nil {
		return err
	}
	if p.Application == p.Environment {
		return errors.New("--app: the database needs an environment of its own, such as db/production")
	}
	return checkDescription("postgres", p, p.Repository)
}

// Files implements Recipe. A new password in a checkout of Git is harmless, because install.sh keeps the one that the fleet has.
func (p Postgres) Files(existing fs.FS) ([]File, error) {
	password, err := secret(existing, "password", func() ([]byte, error) { return []byte(rand.Text() + "\n"), nil })
	if err != nil {
		return nil, err
	}
	rendered, err := render("postgres", p)
	return append([]File{ignoreSecrets(), password}, rendered...), err
}

// Next implements Recipe.
func (p Postgres) Next(dir string) []Step {
	install := Step{"Start the database and its backups; backup.env has RESTIC_PASSWORD and the bucket's keys", []string{dir + "/install.sh backup.env"}}
	if p.Repository == "" {
		install = Step{"Start the database. It has no backup until you fill in the end of environment.yaml", []string{dir + "/install.sh"}}
	}
	return []Step{install, {
		"Give the application uses: {db: " + p.Environment + "} and the secret DATABASE_URL. If it has no files yet, this writes them",
		[]string{"forgeyard recipe app " + p.Application + " --database " + p.Environment + " --domain DOMAIN --port PORT"},
	}}
}
