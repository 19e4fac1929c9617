// Configuration errors, each with a stable code, a location and a hint.

package config

import (
	"errors"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/config/ron"
)

// The codes of configuration errors.
const (
	CodeUnreadable   = "FY-CONFIG-001" // the file cannot be read
	CodeSyntax       = "FY-CONFIG-002" // not RON, or a field or value of the wrong shape
	CodeInvalid      = "FY-CONFIG-003" // a value that is out of bounds or contradicts another
	CodeNotLoopback  = "FY-CONFIG-004" // the API listens on a non-loopback address without TLS
	CodeInlineSecret = "FY-CONFIG-005" // a secret is written into the configuration, instead of referenced
	CodeIdentity     = "FY-CONFIG-006" // the data directory belongs to another node or cluster
	CodeUnknownEnv   = "FY-CONFIG-007" // a FORGEYARD_ variable that matches no setting
)

// Error is one problem in a configuration. Err gives its location and description. For a value from a file, the text
// ends with the source line and a caret.
type Error struct {
	Code string
	Path string // dotted path of the setting, "" when none
	Hint string
	Err  error
}

func (e *Error) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// Errors lists all problems found in a configuration.
type Errors []*Error

func (e Errors) Error() string {
	texts := make([]string, len(e))
	for i, x := range e {
		texts[i] = x.Error()
	}
	return strings.Join(texts, "\n")
}

// Unwrap returns the individual errors.
func (e Errors) Unwrap() []error {
	all := make([]error, len(e))
	for i, x := range e {
		all[i] = x
	}
	return all
}

// refuse returns an error with the given code, located at the value v. Use it for errors that should not get the default code, CodeSyntax.
func refuse(code string, v ron.Value, message string) error {
	return &Error{Code: code, Err: v.Errorf("%s", message)}
}

// syntax converts an error of the RON decoder into a configuration error with a code.
func syntax(err error) error {
	var own *Error
	if errors.As(err, &own) {
		return own
	}
	return &Error{Code: CodeSyntax, Err: err}
}
