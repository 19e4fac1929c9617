// This file supports routes whose callers may authenticate by signing the request.

package access

import "net/http"

// BySignature is the authentication method of a caller that signed the request's body with a shared secret.
const BySignature Means = "signature"

// Authenticator is implemented by a route's Handler to accept its own kind of credential. The server
// tries it first, and still checks that the authenticated caller has the route's permission.
type Authenticator interface {
	// Authenticate identifies the caller. The result named "presented" is false if the request has no such credential. Authenticate may read the request's
	// body, and then replaces it so that the handler can read it again.
	Authenticate(r *http.Request) (caller Caller, presented bool, err error)
}
