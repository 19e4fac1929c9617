// This file lets a client with several daemons avoid one that is sick, which means much slower than the others.

package access

import "net/http"

// AlternativeHeader is a request header that a client sets to "true" if it has another daemon to try.
// A sick daemon declines such requests with ErrSick, but still serves requests without the header.
const AlternativeHeader = "Forgeyard-Has-Alternative"

// ErrSick (FY-API-014) means that this daemon is slow and has declined the request
// without acting on it, so the client should try another daemon.
var ErrSick = &Fault{
	Status: http.StatusServiceUnavailable, Code: "FY-API-014", Message: "this daemon is much slower than the others",
	Hint: "ask another daemon, or select only this one with --endpoint; forgeyard cluster doctor shows the cause",
}
