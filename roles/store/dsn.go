// This file parses connection strings, with errors that reveal no password.

package store

import (
	"errors"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/forgeyard/forgeyard/cluster/config/pgurl"
)

// parseDSN is like pgxpool.ParseConfig, but obeys or refuses other drivers' parameters about TLS. It also rejects a URL
// whose password contains an unescaped @ or /, the rest of which pgx would leak in every connection error.
func parseDSN(dsn string) (*pgxpool.Config, error) {
	if dsn == "" { // The driver then takes everything from libpq's variables.
		return pgxpool.ParseConfig(dsn)
	}
	dsn, err := pgurl.Normalize(dsn)
	if err != nil {
		return nil, err
	}
	return pgxpool.ParseConfig(dsn)
}

// CheckDSN returns an error if the driver cannot parse a connection string. The error contains no password.
func CheckDSN(dsn string) error {
	_, err := parseDSN(dsn)
	if _, isDrivers := errors.AsType[*pgconn.ParseConfigError](err); !isDrivers {
		return err
	}
	// The driver's error quotes the connection string, and may quote parts of a malformed password.
	if _, cause, ok := strings.Cut(err.Error(), "`: "); ok && !strings.ContainsAny(cause, "\"`") && !strings.Contains(cause, "port") {
		return errors.New(cause)
	}
	return pgurl.ErrMalformed
}
