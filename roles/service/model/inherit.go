// This file decides which variables a copy inherits, and how it reaches the copies of its servers.

package model

import (
	"cmp"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

var (
	sensitiveName = lazyregexp.New(`(?i)KEY|SECRET|TOKEN|PASS|PWD|AUTH|CRED|USER|LOGIN|ACCOUNT|HOST|SERVER|ADDR|` +
		`PORT$|UR[LI]|DSN|ENDPOINT|DOMAIN|BUCKET|QUEUE|DATABASE|(^|_)(DB|ID|PW|PIN|SALT|S3)(_|$)`)
	plainValue = lazyregexp.New(
		`^([A-Za-z_]{0,16}|[0-9]{1,4}|[A-Z][a-z]+/[A-Za-z_]+|(C|[a-z]{2}_[A-Z]{2})\.UTF-8)$`)
)

// IsHarmlessVariable reports whether a copy may have a variable of its original. The value must be a word, a small
// number, a time zone or a locale. The name must not suggest an address or a credential.
func IsHarmlessVariable(name, value string) bool {
	isSwitch := value == "true" || value == "false"
	return isSwitch || plainValue.MatchString(value) && !sensitiveName.MatchString(name)
}

// IsPostgresSetting reports whether the copy of a PostgreSQL needs a variable, whatever its value is.
func IsPostgresSetting(name string) bool {
	return slices.Contains([]string{"POSTGRES_INITDB_ARGS", "POSTGRES_USER", "POSTGRES_DB", "PGDATA"}, name)
}

// These secrets hold the password of a server, and a service that has one is taken for such a server.
const PostgresPassword, RedisPassword = "POSTGRES_PASSWORD", "REDISCLI_AUTH"

// ServerURL returns the URL with which an application reaches a server with such a secret under a host name.
func ServerURL(secret string, server Settings, host, password string) string {
	scheme, user, database := "redis", "", "0"
	if secret == PostgresPassword {
		scheme, user = "postgres", cmp.Or(server.Env["POSTGRES_USER"], "postgres")
		database = cmp.Or(server.Env["POSTGRES_DB"], user)
	}
	_, port, _ := net.SplitHostPort(server.Listen) // Settings are valid.
	return fmt.Sprintf("%s://%s:%s@%s/%s", scheme, EscapeInURL(user), EscapeInURL(password),
		net.JoinHostPort(host, cmp.Or(port, "0")), EscapeInURL(database))
}

// EscapeInURL makes a text safe in any part of a URL. It escapes more than net/url does, because drivers disagree.
func EscapeInURL(text string) string { return strings.ReplaceAll(url.QueryEscape(text), "+", "%20") }
