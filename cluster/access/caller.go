// This file defines the caller, which says who makes a request and with which permissions. The request's context carries it.

package access

import (
	"cmp"
	"context"
	"slices"
	"strings"
)

// Means is the method by which a caller authenticated.
type Means string

// These are the authentication methods.
const (
	Anonymous     Means = "anonymous"   // not authenticated; public routes only
	ByLoopback    Means = "loopback"    // a local caller, when no credential is required
	BySocket      Means = "socket"      // a caller on the administration socket
	ByToken       Means = "token"       // a signed token
	ByCertificate Means = "certificate" // a client certificate of this cluster
	BySession     Means = "session"     // a console session; Name holds the string form of the caller who signed in

	ByServiceToken Means = "service" // a service token
	ByLogin        Means = "user"    // a token from "forgeyard login", for a person who has signed in at the identity provider
)

// Caller identifies who makes a request. The zero Caller has no permissions.
type Caller struct {
	Means Means
	Name  string // subject of the token or certificate, "" when there is none
	ID    string // id of the token, or fingerprint of the certificate; never the credential itself

	permissions []Permission
}

// NewCaller returns a caller with the given permissions.
func NewCaller(m Means, name, id string, permissions ...Permission) Caller {
	return Caller{Means: m, Name: name, ID: id, permissions: slices.Clone(permissions)}
}

// Permissions returns the caller's permissions, including the scoped ones.
func (c Caller) Permissions() []Permission { return slices.Clone(c.permissions) }

// May reports whether the caller has permission p for all resources, not just for particular ones. It
// is always false if p is neither a built-in nor a custom permission.
func (c Caller) May(p Permission) bool {
	return slices.Contains(c.permissions, p) && (p.Known() || p.Custom())
}

// String names the caller in logs and audit records.
func (c Caller) String() string {
	if c.Name == "" {
		return string(c.Means)
	}
	// Give a user the same name in a console session as in the API. Otherwise a user could request a
	// promotion through the API, and approve it in the console as if they were someone else.
	if c.Means == BySession {
		return c.Name
	}
	return string(c.Means) + ":" + c.Name
}

// Person returns the name in the result of [Caller.String], if that is of a personal token or of a sign-in. It returns
// any other caller unchanged. The result is for people to read, and does not identify the caller.
func Person(caller string) string {
	if means, name, _ := strings.Cut(caller, ":"); Means(means) == ByServiceToken || Means(means) == ByLogin {
		return cmp.Or(name, caller)
	}
	return caller
}

// People is like Person for a list.
func People(callers []string) string {
	names := make([]string, len(callers))
	for i, caller := range callers {
		names[i] = Person(caller)
	}
	return strings.Join(names, ", ")
}

type callerKey struct{}

// WithCaller returns a context that carries the caller of a request.
func WithCaller(ctx context.Context, c Caller) context.Context {
	return context.WithValue(ctx, callerKey{}, c)
}

// CallerOf returns the caller that ctx carries, or the anonymous caller if it has none.
func CallerOf(ctx context.Context) Caller {
	if c, ok := ctx.Value(callerKey{}).(Caller); ok {
		return c
	}
	return Caller{Means: Anonymous}
}
