// This file is the recipe for PostgreSQL on one host, with hourly dumps.

package recipe

import "io/fs"

// Postgres describes a database beside an application.
type Postgres Store

// BackupSecrets is Store.BackupSecrets, for the templates.
func (p Postgres) BackupSecrets() string { return Store(p).BackupSecrets() }

// Check returns an error that names the first invalid flag or field.
func (p Postgres) Check() error { return Store(p).check("postgres", p) }

// Files implements Recipe.
func (p Postgres) Files(existing fs.FS) ([]File, error) { return storeFiles("postgres", p, existing) }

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
