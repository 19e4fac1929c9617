// This file quotes the paths in printed commands.

package render

import (
	"regexp"
	"strings"

	"github.com/forgeyard/forgeyard/transport/shellword"
)

var plainPath = regexp.MustCompile(`^[\w./][\w./-]*$`)

// Path quotes a path as a single shell word, in a form that cannot be mistaken for a flag.
func Path(path string) string {
	if plainPath.MatchString(path) {
		return path
	}
	if strings.HasPrefix(path, "-") {
		path = "./" + path
	}
	return shellword.Quote(path)
}
