// Package pglogin handles the parts of a login to PostgreSQL: the files that a connection string names, and password hashes.
package pglogin

import (
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

var fileOption = regexp.MustCompile(`([?&\s]|^)(sslrootcert|sslcert|sslkey)\s*=\s*('[^']*'|[^\s&]+)`)

// MoveFiles calls move for each file path in a connection string, and returns the string with the paths replaced by the results.
func MoveFiles(dsn string, move func(option, path string) (string, error)) (moved string, err error) {
	isURL := strings.HasPrefix(dsn, "postgres://") || strings.HasPrefix(dsn, "postgresql://")
	moved = fileOption.ReplaceAllStringFunc(dsn, func(text string) string {
		m := fileOption.FindStringSubmatch(text)
		path := strings.Trim(m[3], "'")
		if unescaped, err := url.QueryUnescape(path); isURL && err == nil {
			path = unescaped
		}
		if path == "system" || path == "" || err != nil {
			return text
		}
		path, err = move(m[2], path)
		if isURL {
			return m[1] + m[2] + "=" + strings.NewReplacer("%2F", "/", "+", "%20").Replace(url.QueryEscape(path))
		}
		return m[1] + m[2] + "='" + path + "'"
	})
	return moved, err
}

// ScramVerifier returns the hash that PostgreSQL stores for a password (RFC 5803). Sending the hash keeps the password from a DBA and from the server's log.
func ScramVerifier(password string) string {
	const rounds = 4096
	salt := []byte(rand.Text()[:16])
	// The error is ignored, because the key derivation cannot fail with these sizes.
	salted, _ := pbkdf2.Key(sha256.New, password, salt, rounds, sha256.Size)
	key := func(name string) []byte {
		h := hmac.New(sha256.New, salted)
		h.Write([]byte(name))
		return h.Sum(nil)
	}
	stored, text := sha256.Sum256(key("Client Key")), base64.StdEncoding.EncodeToString
	return fmt.Sprintf("SCRAM-SHA-256$%d:%s$%s:%s", rounds, text(salt), text(stored[:]), text(key("Server Key")))
}

// RefusesHashes reports whether err means that the server rejects pre-hashed passwords. Neon does, because its control
// plane needs the plain text. So does a server that checks password strength. Neither has a specific error code for it.
func RefusesHashes(err error) bool {
	var e *pgconn.PgError
	return errors.As(err, &e) && plainPassword.MatchString(e.Message+" "+e.Detail)
}

var plainPassword = regexp.MustCompile(`(?i)plain[ -]?text|(hashed|encrypted) password`)
