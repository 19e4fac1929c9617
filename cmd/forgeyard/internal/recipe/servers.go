// This file knows the two kinds of data server: their secrets, their URLs and their passwords.

package recipe

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// serverKind describes a known kind of server, for which a recipe can generate a password and a URL. The zero value stands for any other service.
type serverKind struct {
	// scheme begins its URLs. update is the format of the command that updates its recipe, for an environment and a folder.
	scheme, update string
	// secret holds the server's password. A service that uses this secret is recognized as this kind of server.
	secret string
	// variable is the secret in which an application gets the server's URL, and host the name under which it usually uses the server.
	variable, host string
}

var (
	postgresKind = serverKind{
		scheme: "postgres", update: "forgeyard recipe postgres %s --dir %s --update", secret: "POSTGRES_PASSWORD", variable: "DATABASE_URL", host: "db",
	}
	redisKind = serverKind{
		scheme: "redis", update: "forgeyard recipe redis %s --dir %s --update", secret: "REDISCLI_AUTH", variable: "REDIS_URL", host: "redis",
	}
)

// kindOf recognizes a server by the secrets of its service.
func kindOf(secrets []string) serverKind {
	for _, kind := range []serverKind{postgresKind, redisKind} {
		if slices.Contains(secrets, kind.secret) {
			return kind
		}
	}
	return serverKind{}
}

// hostsByKind returns the name under which an environment uses its server of each kind. Among several, it prefers the usual name.
func hostsByKind(uses map[string]string, kinds map[string]serverKind) map[serverKind]string {
	hosts := map[serverKind]string{}
	for _, host := range slices.Sorted(maps.Keys(uses)) {
		if kind := kinds[uses[host]]; kind != (serverKind{}) && (hosts[kind] == "" || host == kind.host) {
			hosts[kind] = host
		}
	}
	return hosts
}

// user returns the name with which the server's password is given.
func (k serverKind) user(server model.Settings) string {
	if k == postgresKind {
		return cmp.Or(server.Env["POSTGRES_USER"], "postgres")
	}
	return ""
}

// url returns the URL with which an application reaches the server under a host name.
func (k serverKind) url(server model.Settings, host, password string) string {
	return model.ServerURL(k.secret, server, host, password)
}

// readPassword returns a password without what an editor may have added, or "" if the file is missing. Drivers disagree about characters outside ASCII.
func readPassword(file string) (string, error) {
	text, err := textfile.Read(file)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	} else if err != nil {
		return "", errFiles.Because("%v; nothing was changed", err)
	}
	password := strings.TrimRight(string(userinput.Text(text)), "\r\n")
	if password == "" || strings.ContainsFunc(password, func(r rune) bool { return r < ' ' || r > '~' }) {
		return "", errFiles.Because("%s must be one line of ASCII letters, digits and punctuation; nothing was changed", file)
	}
	return password, nil
}

// setPostgresPassword gives the superuser of a running server a password. The password stays out of logs and arguments.
func (f Fleet) setPostgresPassword(ctx context.Context, server model.Settings, password string) error {
	sql := "SET log_statement = none; SET log_min_error_statement = panic; SET log_min_duration_statement = -1; SET standard_conforming_strings = on;\n" +
		"ALTER ROLE CURRENT_USER PASSWORD '" + strings.ReplaceAll(password, "'", "''") + "';\n"
	_, err := f.CLI.Exec(ctx, server.Name, sql, "psql", "-Xq", "-v", "ON_ERROR_STOP=1", "-U", postgresKind.user(server), "-d", "template1")
	return err
}
