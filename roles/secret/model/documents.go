// Package model has the documents of stored secrets, their keys and trusted agents. Only SetRequest contains a secret's value.
package model

import (
	"net/http"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/forgeyard/forgeyard/cluster/access"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
)

// MaxValue is the maximum size of a secret's value in bytes. Linux allows at most 128 KiB in one environment variable.
const MaxValue = 64 << 10

// ErrInvalid (FY-SECRET-001) means that a name, a value or a scope is refused.
var ErrInvalid = &access.Fault{Status: http.StatusUnprocessableEntity, Code: "FY-SECRET-001", Message: "the secret is refused"}

// These errors refuse a value that would replace another.
var (
	ErrBackupKey = &access.Fault{
		Status: http.StatusConflict, Code: "FY-SECRET-007", Message: "the secret belongs to a backup",
	}
	ErrChanged = &access.Fault{
		Status: http.StatusConflict, Code: "FY-SECRET-008", Message: "somebody else has changed the secret meanwhile",
		Hint: "nothing was stored; ask who has set it, and store yours only if it is the newer one",
	}
)

// CheckName validates a secret's name. The error does not quote the name, because the user may have passed the secret's value by mistake.
func CheckName(name string) error {
	if !runs.ValidSecretName(name) {
		return ErrInvalid.Because("a secret's name is not valid").Hinted("write it like a variable, such as DATABASE_URL, in at most 128 characters")
	}
	return nil
}

// CheckValue validates a secret's name and value.
func CheckValue(name, value string) error {
	switch err := CheckName(name); {
	case err != nil:
		return err
	case value == "":
		return ErrInvalid.Because("the value of %s is empty", name).
			Hinted("check the command that should have produced the value; to take a secret away: forgeyard secret remove")
	case len(value) > MaxValue:
		return ErrInvalid.Because("the value of %s has more than %d bytes", name, MaxValue).
			Hinted("keep the value in an encrypted file, and store only the encryption key as a secret")
	case !utf8.ValidString(value) || strings.ContainsRune(value, 0):
		return ErrInvalid.Because("the value of %s is not text", name).Hinted("store binary data in base64")
	}
	return nil
}

// Entered normalizes a value that a user has typed or piped in. From a single line it removes the line break that echo
// and editors add. A text of several lines stays unchanged, since a key in PEM needs its last line break.
func Entered(text string) string {
	if line := strings.TrimRight(text, "\r\n"); !strings.Contains(line, "\n") {
		return line
	}
	return text
}

// Meta holds the fields with which every API document begins.
type Meta struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
}

// Scope says to whom a secret belongs. Exactly one field is set.
type Scope struct {
	Repository  string `json:"repository,omitempty"`  // the repository whose builds get the secret
	Environment string `json:"environment,omitempty"` // the environment, as PROJECT/NAME, whose service gets the secret
}

func (s Scope) String() string {
	if s.Repository != "" {
		return "repository/" + s.Repository
	}
	return "environment/" + s.Environment
}

// Secret describes the newest version of a stored secret.
type Secret struct {
	Scope
	Name    string    `json:"name"`
	Version int64     `json:"version"`
	SetBy   string    `json:"set_by"`
	SetAt   time.Time `json:"set_at"`
	// UsedBy lists what refers to the secret. For a repository, those are jobs of its last 50 builds.
	// For an environment, they include its live release and its backup.
	UsedBy []string `json:"used_by"`
	// Waits is true if the secret takes effect only after a restart, because the live instance runs with an older version of it, or without it.
	Waits bool `json:"waits,omitempty"`
}

// List is the answer of GET /v1/secrets.
type List struct {
	Meta
	Secrets []Secret `json:"secrets"`
}

// SetRequest asks to store several secrets atomically.
type SetRequest struct {
	Scope
	Values map[string]string `json:"values"` // by name
	// Expect gives the version that a secret must have now in order to be replaced, or 0 if it must not exist.
	Expect map[string]int64 `json:"expect,omitempty"`
	// ScopeMustExist refuses a repository or an environment that does not exist. Otherwise that is only a warning.
	ScopeMustExist bool `json:"scope_must_exist,omitempty"`
}

// RemoveRequest asks to remove several secrets atomically.
type RemoveRequest struct {
	Scope
	Names []string `json:"names"`
}

// RevertRequest stores a secret's previous value as its next version.
type RevertRequest struct {
	Scope
	Name string `json:"name"`
}

// Change says what was set or removed.
type Change struct {
	Meta
	Secrets    []Secret `json:"secrets"`             // the secrets as they are after being set, or as they were before being removed
	Unchanged  []string `json:"unchanged,omitempty"` // Unchanged names the secrets that already had the requested value, and so got no new version.
	Warnings   []string `json:"warnings"`
	RevertedTo int64    `json:"reverted_to,omitempty"` // after a revert, the version of the secret that was restored
}

// Key describes an encryption key that the daemon holds, or that stored secrets need.
type Key struct {
	ID       string `json:"id"`
	Held     bool   `json:"held"`     // whether the daemon has the key
	Encrypts bool   `json:"encrypts"` // whether it is the daemon's first key, which encrypts new values
	Versions int    `json:"versions"` // the number of secret versions that are encrypted with the key
}

// Keys describes the secret encryption keys, as one daemon sees them.
type Keys struct {
	Meta
	Keys    []Key    `json:"keys"`
	Problem string   `json:"problem,omitempty"` // why a file of secrets.keys cannot be read
	Moved   int      `json:"moved,omitempty"`   // the number of versions that this request has re-encrypted
	Removed []string `json:"removed,omitempty"` // the secrets that this request has deleted
}

// TrustRequest is the body of POST /v1/agents/{id}/trust.
type TrustRequest struct {
	Trusted bool `json:"trusted"`
}

// Trust is the response to a TrustRequest.
type Trust struct {
	Meta
	Agent    string   `json:"agent"`
	Trusted  bool     `json:"trusted"`
	Warnings []string `json:"warnings"`
	// Unknown is true if the agent ID was new to the fleet: no such agent had ever connected or been marked as trusted.
	Unknown bool `json:"unknown,omitempty"`
}

// UsedByBackup appears in Secret.UsedBy if the environment's backup gets the secret.
const UsedByBackup = "the backup"

// UsedByAccess appears in Secret.UsedBy if the secret is the password that restricts access to an environment.
const UsedByAccess = "the access rule"
