// This file is the recipe for a new database in the fleet's Patroni. Once that exists, it is a database elsewhere.

package recipe

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// patroniFlag matches what the install.sh of such a database has.
var patroniFlag = regexp.MustCompile(`recipe install (--patroni) `)

// PatroniPostgres describes a database that the installation creates in the fleet's Patroni.
type PatroniPostgres Store

// Check returns an error that names the first invalid flag or field.
func (p PatroniPostgres) Check() error {
	if p.Repository == "" {
		return errors.New("--backups: a database in Patroni needs a repository; for one without, add --container")
	}
	return Store(p).check("postgres-patroni", p)
}

// Files implements Recipe.
func (p PatroniPostgres) Files(fs.FS) ([]File, error) { return render("postgres-patroni", p) }

// Next implements Recipe.
func (p PatroniPostgres) Next(dir string) []Step {
	steps := Postgres(p).Next(dir)
	steps[0].Purpose = "Create the database in the fleet's Patroni, and start its backups; " +
		"backup.env has RESTIC_PASSWORD and the bucket's keys"
	return steps
}

// createsDatabase reports whether the installation has yet to create its database in Patroni.
func (p installFacts) createsDatabase() bool {
	return p.Patroni && p.External != nil && !slices.Contains(p.serverSecrets, p.External.URLSecret)
}

// createDatabase stores the URL for the database's own environment last, so an interrupted run stores both again.
func (i *installer) createDatabase(ctx context.Context) error {
	i.Progress("%s: creating its role and its database in Patroni", i.Name)
	url, err := i.CreateDatabase(ctx, i.Name, i.Application)
	if err != nil {
		return err
	}
	err = os.MkdirAll(filepath.Dir(i.markerFile()), 0o700)
	if err == nil {
		err = atomicfile.Write(i.markerFile(), nil, 0o600)
	}
	if err != nil {
		return errFolder.Wrap(err, "%s cannot be written", i.markerFile())
	}
	if err := i.storeSecrets(ctx, i.Application, map[string]string{i.kind.variable: url}); err != nil {
		return err
	}
	if err := i.storeSecrets(ctx, i.Name, map[string]string{i.External.URLSecret: url}); err != nil {
		return err
	}
	i.report.tell("The URL is the secret " + i.kind.variable + " of " + i.Application)
	return os.Remove(i.markerFile())
}
