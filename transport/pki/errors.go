// This file defines the reasons for refusing a certificate, each with a stable code and the next step.

package pki

import "fmt"

// Error says why a certificate or key was refused.
type Error struct {
	Code    string // FY-CERT-NNN; see `forgeyard explain`
	Message string
	Hint    string
	Err     error // the underlying error on this machine
}

func (e *Error) Error() string {
	s := e.Code + ": " + e.Message
	if e.Err != nil {
		s += ": " + e.Err.Error()
	}
	return s
}

// Unwrap returns the underlying error.
func (e *Error) Unwrap() error { return e.Err }

// Is reports whether the target is an Error with the same code.
func (e *Error) Is(target error) bool {
	t, ok := target.(*Error)
	return ok && t.Code == e.Code
}

// Because returns a copy of e with a specific message.
func (e *Error) Because(format string, args ...any) *Error { return e.Wrap(nil, format, args...) }

// Hinted returns a copy of e with a hint that tells the user what to do.
func (e *Error) Hinted(format string, args ...any) *Error {
	c := *e
	c.Hint = fmt.Sprintf(format, args...)
	return &c
}

// Wrap is like Because, but also records an underlying error.
func (e *Error) Wrap(err error, format string, args ...any) *Error {
	c := *e
	c.Message, c.Err = fmt.Sprintf(format, args...), err
	return &c
}

// These are the reasons for rejecting a certificate. FY-CERT-003 is not among them, because it only warns of an
// approaching expiry.
var (
	ErrMissing = &Error{
		Code: "FY-CERT-001", Message: "the peer presented no certificate", Hint: "every peer needs a certificate of this cluster: forgeyard pki issue",
	}
	ErrAuthority = &Error{
		Code: "FY-CERT-002", Message: "the certificate is not signed by an authority of this cluster",
		Hint: "issue it with this cluster's ca.key, or add the new ca.crt to both sides before rotating",
	}
	ErrExpired = &Error{
		Code: "FY-CERT-004", Message: "the certificate has expired or is not valid yet",
		Hint: "check the clocks of both machines, then renew the certificate: forgeyard fleet renew, or forgeyard pki renew",
	}
	ErrCluster = &Error{
		Code: "FY-CERT-005", Message: "the certificate belongs to another cluster", Hint: "check the address: it leads to a machine of another cluster",
	}
	ErrKind = &Error{
		Code: "FY-CERT-006", Message: "this port does not accept this kind of certificate",
		Hint: "nodes use the cluster port, agents the agents' port, each with its own kind of certificate",
	}
	ErrID = &Error{
		Code: "FY-CERT-007", Message: "the peer claims an id that its certificate does not carry",
		Hint: "two nodes may not share an identity directory; issue one certificate for each",
	}
	ErrSAN     = &Error{Code: "FY-CERT-008", Message: "the certificate does not name exactly one holder", Hint: "issue it with forgeyard pki issue"}
	ErrPurpose = &Error{
		Code: "FY-CERT-009", Message: "the certificate was not issued for this purpose", Hint: "issue it with forgeyard pki issue and the right kind",
	}
	ErrFiles = &Error{
		Code: "FY-CERT-010", Message: "the certificate files cannot be used", Hint: "check the paths, and that certificate and key belong together",
	}
	ErrRevoked    = &Error{Code: "FY-CERT-011", Message: "the certificate was revoked", Hint: "issue a new certificate: forgeyard pki issue"}
	ErrNoRotation = &Error{
		Code: "FY-CERT-012", Message: "the certificate authority's rotation has not reached this step, or is past it",
		Hint: "the steps are: forgeyard pki rotate start, switch, finish",
	}
)
