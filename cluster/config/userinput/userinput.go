// Package userinput reads text, durations and paths as people save and type them.
// Files, flags and environment variables all go through it, so they accept the same forms.
package userinput

import (
	"fmt"
	"math"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/transport/textfile"
)

// Text returns a text file as UTF-8 with LF line ends and no byte order mark.
func Text(file []byte) []byte { return textfile.Normalize(file) }

// Token returns the token in a file or variable, without the space or quotes around it.
func Token(file []byte) string {
	text := strings.TrimSpace(string(Text(file)))
	if n := len(text); n >= 2 && text[0] == text[n-1] && (text[0] == '"' || text[0] == '\'') {
		return text[1 : n-1]
	}
	return text
}

var leadingDays = regexp.MustCompile(`^(\d+(?:\.\d+)?)d(\d.*)?$`)

// Duration is time.ParseDuration with days ("30d", "1d12h") and spaces ("1h 30m"). A day has 24 hours.
func Duration(text string) (time.Duration, error) {
	compact := strings.Join(strings.Fields(text), "")
	if m := leadingDays.FindStringSubmatch(compact); m != nil {
		if days, err := strconv.ParseFloat(m[1], 64); err == nil && days < math.MaxInt64/float64(24*time.Hour) {
			compact = strconv.FormatFloat(days*24, 'f', -1, 64) + "h" + m[2]
		}
	}
	d, err := time.ParseDuration(compact)
	if err == nil {
		return d, nil
	}
	if _, err := strconv.ParseUint(compact, 10, 32); err == nil {
		return 0, fmt.Errorf("a duration needs a unit: write \"%ss\" or \"%sms\"", compact, compact)
	}
	return 0, fmt.Errorf("%.40q is not a duration; write \"500ms\", \"10s\", \"1h30m\" or \"30d\"", text)
}

// Path replaces a leading ~ with the home directory. A shell does not do that
// in --flag=~/x, in quotes or in a file. Without a home directory the path stays as it is.
func Path(path string) string {
	if path != "~" && !strings.HasPrefix(path, "~/") {
		return path
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return path
	}
	return strings.TrimSuffix(home, "/") + path[1:]
}

// passwords holds the regular expressions that find passwords in a text. The only capture group of
// each is the password. They deliberately match too much, because the text is often malformed.
var passwords = []*regexp.Regexp{
	regexp.MustCompile(`://[^:/@\s"]*:([^"]*)@`),
	regexp.MustCompile(`(?i)(?:password|pwd)\s*=\s*('(?:[^'\\]|\\.)*'?|(?:[^\s\\"]|\\.)+)`),
}

// HidePasswords replaces each character of the passwords in URLs and connection strings with a star.
// The length is unchanged, so a caret printed under the text still points at the right place.
func HidePasswords(text string) string {
	for _, pattern := range passwords {
		text = pattern.ReplaceAllStringFunc(text, func(match string) string {
			at := pattern.FindStringSubmatchIndex(match)
			return match[:at[2]] + strings.Repeat("*", len([]rune(match[at[2]:at[3]]))) + match[at[3]:]
		})
	}
	return text
}
