// Package pglogin handles the parts of a login to PostgreSQL: password hashes, and the wait for a standby.
package pglogin

import (
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"regexp"

	"github.com/jackc/pgx/v5/pgconn"
)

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

// GrantToSelf returns a statement that makes the session's role a member of another, whose name must need no quotes.
// It names both roles, because GRANT with CURRENT_USER crashes some of Supabase's servers.
func GrantToSelf(role string) string {
	return "DO $$ BEGIN EXECUTE format('GRANT %I TO %I', '" + role + "', current_user); END $$"
}
