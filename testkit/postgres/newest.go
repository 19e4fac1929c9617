// This file provides conda-forge's PostgreSQL, which is the newest version.

package postgres

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// CopyNewest copies conda-forge's PostgreSQL, because the server's user may not enter the cache of root. The result is
// zero if that is not installed. Like conda, it replaces the path of the installation in the programs.
func CopyNewest() (_ Binaries, remove func()) {
	cache, _ := os.UserCacheDir() // The copy then fails.
	dir, err := os.MkdirTemp("/tmp", "")
	remove = func() { _ = os.RemoveAll(dir) } // Only a temporary folder would stay.
	source := filepath.Join(cache, "forgeyard/conda/pg_restore")
	padded := dir + strings.Repeat("/", max(0, len(source)-len(dir)))
	const script = `cp -a "$0/." "$1"; chmod 755 "$1"; sed -i "s|$0|$1|g" "$1/bin/postgres" "$1/bin/initdb"`
	if err != nil || exec.Command("sh", "-ec", script, source, padded).Run() != nil {
		return Binaries{}, remove
	}
	return Binaries{Postgres: dir + "/bin/postgres", Initdb: dir + "/bin/initdb"}, remove
}
