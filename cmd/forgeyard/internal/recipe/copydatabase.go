// This file is the recipe that copies an environment's PostgreSQL database to another server.

package recipe

import "io/fs"

// CopyDatabase is a script that compares two servers' versions and collations, and then copies a database in one transaction.
type CopyDatabase struct{}

// Files implements Recipe.
func (c CopyDatabase) Files(fs.FS) ([]File, error) { return render("copy-database", c) }

// Next implements Recipe.
func (CopyDatabase) Next(dir string) []Step {
	return []Step{{
		Purpose:  "Stop the application, and copy its database into an empty one",
		Commands: []string{dir + `/copy-database.sh db/production <<<"$URL"`},
	}}
}
