// This file validates connection strings before the driver can misinterpret them.

package config

import (
	"errors"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/config/pgurl"
)

const dsnHint = "write postgres://USER:PASSWORD@HOST:5432/DATABASE, or host=… user=… dbname=…"

// checkDSN returns an error if dsn is not a connection string. The error never quotes dsn.
func checkDSN(dsn string) error {
	switch {
	case dsn == "":
		return errors.New("is empty")
	case dsn[0] == '"' || dsn[0] == '\'':
		return errors.New("has quotes inside the value; remove them")
	case strings.HasPrefix(dsn, "jdbc:"):
		return errors.New("is a JDBC URL; remove \"jdbc:\"")
	case !pgurl.IsURL(dsn) && !pgurl.IsKeywords(dsn):
		return errors.New("is not a PostgreSQL connection string")
	}
	return nil
}

// Settings returns the three connection strings by their dotted paths.
func (p Postgres) Settings() map[string]DSN {
	return map[string]DSN{"postgres.owner": p.Owner, "postgres.app": p.App, "postgres.direct": p.Direct}
}

// postgres validates the connection strings that are written inline. Those in separate files are validated when they are read.
func (c *checker) postgres() {
	all := c.l.Postgres.Settings()
	for _, path := range []string{"postgres.owner", "postgres.app", "postgres.direct"} {
		if all[path].inline == "" || c.l.Origins[path].Layer == FromDefault {
			continue
		}
		if err := checkDSN(all[path].inline); err != nil {
			c.invalid(path, dsnHint, "%v", err)
		}
	}
}
