// This file checks a site's password, and keeps it from the applications.

package access

import (
	"crypto/sha256"
	"crypto/subtle"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
)

type quickHash = [sha256.Size]byte

// passwordChecker remembers the results of the slow verification of one password. They are never written to disk.
type passwordChecker struct {
	// verifying is a semaphore, so that wrong passwords cannot occupy more than one core.
	verifying chan struct{}
	// right is set once a visitor has entered the password.
	right atomic.Pointer[quickHash]
	// wrong holds some other passwords, such as those of an application's own users, which come with every request.
	wrong [256]atomic.Pointer[quickHash]
}

// HidePasswords returns middleware that removes a request's credentials if they hold the password of any of the gates.
// A browser that has signed in for one path sends the password with its requests for the whole domain.
func HidePasswords(gates []*Gate, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		_, password, given := req.BasicAuth()
		protects := func(gate *Gate) bool {
			g := gate.knownGuard(req.Context())
			return g != nil && (g.Unknown || g.isPassword(req, password))
		}
		if given && slices.ContainsFunc(gates, protects) {
			dropBasicCredentials(req.Header)
		}
		if req.Context().Err() == nil { // Otherwise a password may not have been verified.
			next.ServeHTTP(w, req)
		}
	})
}

func (g *guard) hasPassword(req *http.Request) bool {
	user, password, given := req.BasicAuth()
	return given && g.isPassword(req, password) && (g.Access.User == "" || user == g.Access.User)
}

func (g *guard) isPassword(req *http.Request, password string) bool {
	if g.Access == nil || g.Access.Password == nil || g.Access.Password.Hash == nil {
		return false
	}
	c, quick := &g.password, sha256.Sum256([]byte(g.Access.Password.Salt+password))
	slot := &c.wrong[quick[0]]
	if known := slot.Load(); known != nil && *known == quick {
		return false
	}
	if c.right.Load() == nil {
		select {
		case c.verifying <- struct{}{}:
		case <-req.Context().Done():
			return false
		}
		switch {
		case c.right.Load() != nil:
		// HMAC pads its key with zeros, so the right password with a trailing NUL would also match. Remembering that
		// variant would lock out the right one.
		case !strings.ContainsRune(password, 0) && g.Access.Password.Matches(password):
			c.right.Store(&quick)
		default:
			slot.Store(&quick)
		}
		<-c.verifying
	}
	right := c.right.Load()
	return right != nil && subtle.ConstantTimeCompare(right[:], quick[:]) == 1
}

func dropBasicCredentials(h http.Header) {
	h["Authorization"] = slices.DeleteFunc(h["Authorization"], func(value string) bool { return strings.HasPrefix(strings.ToLower(value), "basic ") })
	if len(h["Authorization"]) == 0 {
		delete(h, "Authorization")
	}
}
