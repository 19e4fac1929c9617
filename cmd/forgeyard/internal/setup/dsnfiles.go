// This file handles the files that a connection string names, such as sslrootcert, which must be copied to the hosts
// too.

package setup

import (
	"path/filepath"

	"github.com/forgeyard/forgeyard/cluster/config/pgurl"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// keepFiles copies the files that a database role's connection string refers to into the fleet's folder. It returns the
// connection string with the paths of the copies.
func keepFiles(dir, role, dsn string) (string, error) {
	return pgurl.MoveFiles(dsn, func(option, path string) (string, error) {
		kept := filepath.Join(dir, "postgres", role+"-"+option+".pem")
		content, err := textfile.Read(path)
		if err != nil {
			// The file was copied into the fleet folder earlier, and the folder has moved since. Use the copy's new path.
			if filepath.Base(path) == filepath.Base(kept) && exists(kept) {
				return kept, nil
			}
			return "", errFolder.Wrap(err, "the file named by the option %s of the database URL cannot be read", option).
				Hinted("give the path of that file on this machine; it is copied to the other machines")
		}
		return kept, replace(kept, content, 0o600)
	})
}

// databaseFiles returns the files that a daemon needs to log in as a database role, keyed by their names in /etc/forgeyard.
func databaseFiles(dir, role string) (map[string][]byte, error) {
	dsn, err := readDSN(filepath.Join(dir, "postgres", role+".url"))
	if err == nil {
		dsn, err = keepFiles(dir, role, dsn)
	}
	if err != nil {
		return nil, err
	}
	files := map[string][]byte{}
	dsn, err = pgurl.MoveFiles(dsn, func(_, path string) (_ string, err error) {
		name := "postgres-" + filepath.Base(path)
		files[name], err = textfile.Read(path)
		return "/etc/forgeyard/" + name, err
	})
	files["postgres-"+role+".url"] = []byte(dsn + "\n")
	return files, err
}
