// This file parses connection strings, with errors that reveal no password.

package store

import (
	"errors"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

var errMalformedDSN = errors.New("the connection string is malformed; " +
	"in a URL, write special characters of the password as %40 for @, %2F for /, %23 for # and so on")

// addressInName matches a database name that contains a host address, such as "word@db.example.org/shop". Such a name results from a URL whose password was
// not escaped.
var addressInName = regexp.MustCompile(`@.*[/:]`)

// parseDSN is like pgxpool.ParseConfig, but rejects a URL whose password contains an unescaped @ or /. pgx
// would mistake the rest of the password for the host or database name, and leak it in every connection error.
func parseDSN(dsn string) (*pgxpool.Config, error) {
	cfg, err := pgxpool.ParseConfig(dsn)
	if err != nil {
		return nil, err
	}
	isURL := strings.HasPrefix(dsn, "postgres://") || strings.HasPrefix(dsn, "postgresql://")
	misread := addressInName.MatchString(cfg.ConnConfig.Database)
	for _, server := range append([]*pgconn.FallbackConfig{{Host: cfg.ConnConfig.Host}}, cfg.ConnConfig.Fallbacks...) {
		isSocketDirectory := strings.HasPrefix(server.Host, "/")
		misread = misread || !isSocketDirectory && strings.Contains(server.Host, "@")
	}
	if isURL && misread {
		return nil, errMalformedDSN
	}
	return cfg, nil
}

// CheckDSN returns an error if the driver cannot parse a connection string. The error contains no password.
func CheckDSN(dsn string) error {
	_, err := parseDSN(dsn)
	if err == nil {
		return nil
	}
	// The driver's error quotes the connection string, and may quote parts of a malformed password.
	if _, cause, ok := strings.Cut(err.Error(), "`: "); ok && !strings.ContainsAny(cause, "\"`") && !strings.Contains(cause, "port") {
		return errors.New(cause)
	}
	return errMalformedDSN
}
