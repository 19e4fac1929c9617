// This file hands a connection string to PostgreSQL's programs, and finds the files that they need for it.

package pgurl

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// variableKeys lists the keys that libpq also takes from variables. Others belong to some driver.
var variableKeys = []string{
	"host", "hostaddr", "port", "dbname", "user", "password", "channel_binding", "connect_timeout", "options",
	"require_auth", "gssencmode", "target_session_attrs",
}

// Variables returns the parameters as libpq's variables. PostgreSQL's programs take a whole connection string only as
// an argument, which every process could read. The parameters must come from [Parse].
func (p Parameters) Variables() (map[string]string, error) {
	if p["sslpassword"] != "" {
		return nil, errors.New(`its parameter "sslpassword" cannot be obeyed; use a key without a passphrase`)
	}
	env := map[string]string{}
	for _, key := range slices.Concat(variableKeys, libpqTLS) {
		if p[key] != "" {
			env[variableOf(key)] = p[key]
		}
	}
	return env, nil
}

func variableOf(key string) string {
	switch key {
	case "dbname":
		return "PGDATABASE"
	case "connect_timeout":
		return "PGCONNECT_TIMEOUT"
	}
	return "PG" + strings.ToUpper(fold(key))
}

// TrustsSystem reports whether the server's certificate is to be checked against the public authorities.
func (p Parameters) TrustsSystem() bool {
	return p["sslrootcert"] == "system" || p["sslrootcert"] == "" && strings.HasPrefix(p.Mode(), "verify")
}

// SystemAuthorities returns the path of this machine's public authorities. An image may have none, and libpq before
// version 16 does not look for them.
func SystemAuthorities() (path string, err error) {
	for _, path := range []string{
		os.Getenv("SSL_CERT_FILE"), "/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt",
		"/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem", "/etc/ssl/ca-bundle.pem", "/etc/ssl/cert.pem",
	} {
		if _, err := os.Stat(path); err == nil {
			return path, nil
		}
	}
	return "", errors.New("it needs the public authorities, which this machine lacks; install ca-certificates")
}

var fileOption = lazyregexp.New(`([?&\s]|^)(sslrootcert|sslcert|sslkey)\s*=\s*('[^']*'|[^\s&]+)`)

// MoveFiles calls move for each file path in a connection string, and returns the string with the paths replaced by
// the results. The rest of the text stays as it is.
func MoveFiles(dsn string, move func(option, path string) (string, error)) (moved string, err error) {
	moved = fileOption().ReplaceAllStringFunc(dsn, func(text string) string {
		m := fileOption().FindStringSubmatch(text)
		path := strings.Trim(m[3], "'")
		if unescaped, err := url.QueryUnescape(path); IsURL(dsn) && err == nil {
			path = unescaped
		}
		if path == "system" || path == "" || err != nil {
			return text
		}
		path, err = move(m[2], path)
		if IsURL(dsn) {
			return m[1] + m[2] + "=" + escapePath(path)
		}
		return fmt.Sprintf("%s%s='%s'", m[1], m[2], path)
	})
	return moved, err
}
