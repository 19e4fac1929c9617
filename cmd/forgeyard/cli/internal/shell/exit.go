// This file defines exit codes and error messages. A message says what failed, why and what to do, and has a stable
// code.

package shell

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// The exit codes. Their comments are printed in docs/reference/commands.md.
const (
	ExitOK          = 0   // done
	ExitFailed      = 1   // failed, for a reason that has no code of its own
	ExitUsage       = 2   // wrong arguments or configuration
	ExitDegraded    = 3   // cluster status --strict: works, with warnings
	ExitUnhealthy   = 4   // cluster status: no quorum
	ExitRefused     = 5   // a safety check refused
	ExitUnknown     = 6   // timed out or cut off; the operation may still be running
	ExitDenied      = 7   // authentication failed, or permission was denied
	ExitInterrupted = 130 // Ctrl-C
)

// The codes of errors that arise in the command line itself.
const (
	CodeUsage   = "FY-CLI-001"
	codeRefused = "FY-CLI-005"
	codeOther   = "FY-CLI-006"
	codeRun     = "FY-CLI-007"
)

// UsageError is the error for an invalid command line.
type UsageError struct {
	message string
	hint    string
}

func (e *UsageError) Error() string { return e.message }

func Usagef(hint, format string, args ...any) error {
	return &UsageError{message: fmt.Sprintf(format, args...), hint: hint}
}

// Refusal is the error for an operation that a safety check has blocked.
type Refusal struct{ Message, Hint string }

func (e *Refusal) Error() string { return e.Message }

// Verdict is an error that only sets the exit code. The command has already printed all of its output.
type Verdict struct{ Code int }

func (v Verdict) Error() string { return fmt.Sprintf("exit code %d", v.Code) }

// RunFailed is the error of a command that waited for a run which did not succeed.
type RunFailed struct{ Message string }

func (e *RunFailed) Error() string { return e.Message }

// Explain converts an error to its exit code and to the problem description that is printed.
func Explain(err error) (int, access.Problem) {
	var (
		usage   *UsageError
		refused *Refusal
		run     *RunFailed
		called  *client.Error
		faults  config.Errors
		fault   *config.Error
		cert    *pki.Error
		own     *cluster.Error
		request *access.Fault
	)
	switch {
	case errors.Is(err, context.Canceled):
		return ExitInterrupted, access.Problem{Code: codeOther, Kind: "Interrupted", Message: "interrupted"}
	case errors.As(err, &usage):
		return ExitUsage, access.Problem{Code: CodeUsage, Kind: "Usage", Message: usage.message, Hint: usage.hint}
	case errors.As(err, &refused):
		return ExitRefused, access.Problem{Code: codeRefused, Kind: "Refused", Message: refused.Message, Hint: refused.Hint}
	case errors.As(err, &run):
		return ExitFailed, access.Problem{Code: codeRun, Kind: "RunFailed", Message: run.Message}
	case errors.As(err, &called):
		return exitOf(called), called.Problem
	case errors.As(err, &faults):
		p := configProblem(faults[0])
		p.Message = faults.Error()
		return ExitUsage, p
	case errors.As(err, &fault):
		return ExitUsage, configProblem(fault)
	case errors.As(err, &cert):
		return ExitFailed, access.Problem{Code: cert.Code, Kind: "Certificate", Message: withCause(cert.Message, cert.Err), Hint: cert.Hint}
	case errors.As(err, &own):
		p := access.Problem{
			Code: own.Code, Kind: own.Kind.String(), Message: withCause(own.Message, own.Err), Hint: own.Hint,
			Retryable: own.Kind.Retryable(), OutcomeUnknown: own.OutcomeUnknown,
		}
		return exitOfProblem(p), p
	case errors.As(err, &request):
		return ExitFailed, access.Problem{Code: request.Code, Kind: "Request", Message: request.Message, Hint: request.Hint}
	}
	return ExitFailed, access.Problem{Code: codeOther, Kind: "Internal", Message: err.Error()}
}

func configProblem(e *config.Error) access.Problem {
	return access.Problem{Code: e.Code, Kind: "Configuration", Message: e.Error(), Hint: e.Hint}
}

func withCause(message string, cause error) string {
	if cause == nil {
		return message
	}
	return message + ": " + cause.Error()
}

func exitOf(e *client.Error) int {
	if e.Status == http.StatusUnauthorized || e.Status == http.StatusForbidden {
		return ExitDenied
	}
	return exitOfProblem(e.Problem)
}

func exitOfProblem(p access.Problem) int {
	switch {
	case p.OutcomeUnknown:
		return ExitUnknown
	case p.Kind == cluster.Fenced.String() || p.Kind == cluster.MembershipConflict.String():
		return ExitRefused
	case p.Kind == cluster.JoinRejected.String():
		return ExitDenied
	}
	return ExitFailed
}

// Report writes an error to standard error, as JSON when that was asked for.
func (a *App) Report(err error) int {
	var v Verdict
	if errors.As(err, &v) {
		return v.Code
	}
	code, p := Explain(err)
	p.Message, p.Hint = a.Advice(p.Message), a.Advice(p.Hint)
	if a.Format == formatJSON || a.Format == FormatYAML {
		if err := WriteJSON(a.IO.Err, access.Document{Error: p}, ""); err != nil {
			return ExitFailed
		}
		return code
	}
	var b strings.Builder
	lines := strings.Split(p.Message, "\n")
	prose := func(text string) { fmt.Fprintln(&b, render.Prose(text, a.IO.ErrWidth)) }
	prose("error: " + CleanKeepingTabs(lines[0]))
	for _, l := range lines[1:] {
		if render.Advises(l) {
			prose(CleanKeepingTabs(l))
		} else { // An excerpt of a file or a log keeps its shape.
			fmt.Fprintln(&b, CleanKeepingTabs(l))
		}
	}
	if p.Hint != "" {
		advice := strings.Split(p.Hint, "\n")
		prose("  now: " + Clean(advice[0]))
		for _, line := range advice[1:] {
			if strings.HasPrefix(line, " ") { // An indented line is a command or part of a file, and is never wrapped.
				fmt.Fprintln(&b, "     "+Clean(line))
			} else {
				fmt.Fprintln(&b, render.Row("       "+Clean(line), a.IO.ErrWidth, len("  now: ")))
			}
		}
	}
	if p.OutcomeUnknown {
		fmt.Fprintln(&b, "  the outcome is unknown: it may have been done")
	}
	if p.Kind != "Usage" && p.Kind != "Interrupted" {
		fmt.Fprintf(&b, "  why: forgeyard explain %s\n", Clean(p.Code))
	}
	if _, err := fmt.Fprint(a.IO.Err, b.String()); err != nil {
		return ExitFailed
	}
	return code
}

// CleanKeepingTabs is like Clean, but keeps tabs, so that the caret below a source excerpt stays aligned.
func CleanKeepingTabs(s string) string {
	parts := strings.Split(s, "\t")
	for i := range parts {
		parts[i] = Clean(parts[i])
	}
	return strings.Join(parts, "\t")
}
