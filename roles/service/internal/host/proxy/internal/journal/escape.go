// This file escapes untrusted text from a visitor's request before it is logged.

package journal

import (
	"fmt"
	"net/http"
	"strings"
)

// Describe returns the method and the path of a request, for a line in the environment's log.
func Describe(req *http.Request) string {
	return fmt.Sprintf("%s %s", AppendSafe(nil, req.Method, 32), AppendSafe(nil, PathOf(req), 2048))
}

// PathOf returns the request's path as it was sent. The query is left out, because it often has tokens.
func PathOf(req *http.Request) string {
	path, _, _ := strings.Cut(req.RequestURI, "?")
	if !strings.HasPrefix(path, "/") {
		return req.URL.EscapedPath() // The request line has an absolute URL, which may contain a password, so log only the path.
	}
	return path
}

// AppendSafe appends up to limit bytes of a text. It percent-encodes quotes, backslashes and all bytes that are not
// printable ASCII. So a visitor cannot inject anything into the log that a terminal or a parser would interpret.
func AppendSafe(to []byte, text string, limit int) []byte {
	const digits = "0123456789ABCDEF"
	for i := range min(len(text), limit) {
		if c := text[i]; c < ' ' || c > '~' || c == '"' || c == '\\' {
			to = append(to, '%', digits[c>>4], digits[c&15])
		} else {
			to = append(to, c)
		}
	}
	return to
}
