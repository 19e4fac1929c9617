// This file is the recipe for Redis on one host.

package recipe

import "io/fs"

// Redis describes a Redis server beside an application.
type Redis Store

// BackupSecrets is Store.BackupSecrets, for the templates.
func (r Redis) BackupSecrets() string { return Store(r).BackupSecrets() }

// Check returns an error that names the first invalid flag or field.
func (r Redis) Check() error { return Store(r).check("redis", r) }

// Files implements Recipe.
func (r Redis) Files(existing fs.FS) ([]File, error) { return storeFiles("redis", r, existing) }

// Next implements Recipe.
func (r Redis) Next(dir string) []Step {
	install := Step{
		Purpose:  "Start Redis, add redis: " + r.Environment + " to uses of " + r.Application + ", and restart that with the secret REDIS_URL",
		Commands: []string{dir + "/install.sh"},
	}
	if r.Repository != "" {
		install.Purpose += "; backup.env has RESTIC_PASSWORD and the bucket's keys"
		install.Commands[0] += " backup.env"
	}
	return []Step{install}
}
