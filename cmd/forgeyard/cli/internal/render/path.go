// This file quotes the paths in printed commands.

package render

import (
	"regexp"
	"strings"
)

var plainPath = regexp.MustCompile(`^[\w./][\w./-]*$`)

// Path returns a path as one word of a shell, which no command takes for a flag.
func Path(path string) string {
	if plainPath.MatchString(path) {
		return path
	}
	if strings.HasPrefix(path, "-") {
		path = "./" + path
	}
	return "'" + strings.ReplaceAll(path, "'", `'\''`) + "'"
}
