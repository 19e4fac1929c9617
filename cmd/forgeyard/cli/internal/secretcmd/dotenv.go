// This file reads a .env file, and a single value. No message quotes the input, which is secret.

package secretcmd

import (
	"bytes"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/secret/model"
)

// singleValue converts the contents of a file or pipe to one secret value. If they begin with a byte
// order mark, it first converts them to plain UTF-8.
func singleValue(raw []byte) string {
	for _, mark := range []string{"\ufeff", "\xff\xfe", "\xfe\xff"} {
		if bytes.HasPrefix(raw, []byte(mark)) {
			raw = userinput.Text(raw)
		}
	}
	return model.Entered(string(raw))
}

var (
	assignment = regexp.MustCompile(`^(?:export[ \t]+)?([A-Za-z_][A-Za-z0-9_]*)[ \t]*=`)
	comment    = regexp.MustCompile(`[ \t]#.*`)
	escapes    = strings.NewReplacer(`\n`, "\n", `\r`, "\r", `\t`, "\t", `\"`, `"`, `\\`, `\`, `\$`, `$`)
)

// dotenv holds the variables that a .env file assigns.
type dotenv struct {
	values   map[string]string
	warnings []string
}

// parseDotenv parses a .env file. It expands no variable, because a "$" in a password is far more common than a
// reference.
func parseDotenv(file string, raw []byte) (dotenv, error) {
	env, text := dotenv{values: map[string]string{}}, string(userinput.Text(raw))
	empty := map[string]bool{}
	for line := 1; text != ""; line++ {
		refuse := func(problem, hint string) (dotenv, error) {
			return dotenv{}, model.ErrInvalid.Because("%s:%d: %s; nothing was stored", file, line, problem).Hinted("%s", hint)
		}
		warn := func(format string, args ...any) {
			env.warnings = append(env.warnings, fmt.Sprintf("%s:%d: ", file, line)+fmt.Sprintf(format, args...))
		}
		text = strings.TrimLeft(text, " \t\r\u00a0\ufeff")
		if text == "" || text[0] == '\n' || text[0] == '#' {
			_, text, _ = strings.Cut(text, "\n")
			continue
		}
		match := assignment.FindStringSubmatch(text)
		if match == nil {
			return refuse("the line is not NAME=value", "a name may contain only letters, digits and _; put a value of several lines in quotes")
		}
		name := match[1]
		value, quote, rest, problem := cutValue(text[len(match[0]):])
		if problem != "" {
			return refuse("the value of "+name+" "+problem, `write a quote inside "…" as \", or use the other kind of quotes`)
		}
		if _, twice := env.values[name]; twice {
			warn("%s is given again, and the last one counts", name)
		}
		switch err := model.CheckValue(name, value); {
		case value == "":
			delete(env.values, name)
			empty[name] = true
		case err != nil:
			return refuse(faultOf(err).Message, faultOf(err).Hint)
		default:
			env.values[name] = value
			delete(empty, name)
		}
		if form := expansionIn(text[len(match[0]):len(text)-len(rest)], quote); form != "" {
			warn("%s has %s, which is stored as it is written; other tools expand it, except in '…'", name, form)
		}
		if strings.HasPrefix(value, "“") || strings.HasPrefix(value, "‘") {
			warn("%s begins with a typographic quote, which is stored as a part of it", name)
		}
		line, text = line+strings.Count(strings.TrimSuffix(text[:len(text)-len(rest)], "\n"), "\n"), rest
	}
	if len(empty) > 0 {
		names := shell.FirstNames(slices.Sorted(maps.Keys(empty)))
		env.warnings = append(env.warnings, file+": left out, because the value is empty: "+names)
	}
	return env, nil
}

var (
	escapedChar = regexp.MustCompile(`\\.`)
	reference   = regexp.MustCompile(`\$[A-Za-z_{($]`)
)

// expansionIn describes the first part of a value that a shell, Compose or dotenv would expand, or returns ""
// if there is none. The parameter written is the raw text from the file, including quotes and any comment.
func expansionIn(written string, quote byte) string {
	switch quote {
	case '\'':
		return ""
	case 0:
		written = comment.ReplaceAllString(written, "")
	default:
		_, written, _ = strings.Cut(escapedChar.ReplaceAllString(written, "_"), string(quote))
		written, _, _ = strings.Cut(written, string(quote))
	}
	switch found := reference.FindString(written); found {
	case "", "$$":
		return found
	case "${":
		return "${…}"
	case "$(":
		return "$(…)"
	}
	return "$NAME" // Return a placeholder, because the real name may be part of a password.
}

// cutValue parses the value after "=", including the newline that ends it. quote is 0 for an unquoted value.
func cutValue(text string) (value string, quote byte, rest, problem string) {
	quoted := strings.TrimLeft(text, " \t")
	if quoted == "" || !strings.ContainsRune("'\"`", rune(quoted[0])) {
		value, rest, _ = strings.Cut(text, "\n")
		return strings.Trim(comment.ReplaceAllString(value, ""), " \t\r"), 0, rest, ""
	}
	quote, end := quoted[0], 1
	for ; end < len(quoted) && quoted[end] != quote; end++ {
		if quote == '"' && quoted[end] == '\\' {
			end++
		}
	}
	if end >= len(quoted) {
		return "", quote, "", "has no closing quote"
	}
	after, rest, _ := strings.Cut(quoted[end+1:], "\n")
	if after = strings.TrimSpace(after); after != "" && after[0] != '#' {
		return "", quote, "", "has text after its closing quote"
	}
	value = quoted[1:end]
	if quote == '"' {
		value = escapes.Replace(value)
	}
	return value, quote, rest, ""
}

var plainInShell = regexp.MustCompile(`^[\w@%+=:,./-]*$`)

// shellWarnings checks a .env file that contains the backup's password. It warns about values that a
// shell would parse differently from Forgeyard. The manual's procedure for restoring with plain restic
// sources this file in a shell, so a mismatch would otherwise show only after the fleet is lost.
func shellWarnings(raw []byte, values map[string]string) []string {
	if values["RESTIC_PASSWORD"]+values["BACKUP_RESTIC_PASSWORD"] == "" {
		return nil
	}
	var differing []string
	for _, name := range slices.Sorted(maps.Keys(values)) {
		value := values[name]
		written := func(quote string) bool {
			found, _ := regexp.Match(`(?m)^[ \t]*(export +)?`+regexp.QuoteMeta(name+"="+quote+value+quote)+`([ \t]+(#.*)?)?$`, raw)
			return found
		}
		bare, doubleQuoted := plainInShell.MatchString(value) && written(""), !strings.ContainsAny(value, "$`\\") && written(`"`)
		if !bare && !doubleQuoted && !written("'") {
			differing = append(differing, name)
		}
	}
	if differing == nil {
		return nil
	}
	return []string{fmt.Sprintf("a shell would read %s differently, so plain restic could not open the backups with this file; "+
		"keep a copy with lines like NAME='value', in UTF-8 without a byte order mark, and with LF instead of CRLF", strings.Join(differing, ", "))}
}
