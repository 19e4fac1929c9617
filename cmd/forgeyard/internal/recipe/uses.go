// This file adds an entry to uses in a user's settings file, and keeps its comments and layout.

package recipe

import (
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/service/servicefile"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

func withUse(s model.Settings, host, used string) model.Settings {
	uses := map[string]string{host: used}
	maps.Copy(uses, s.Uses)
	s.Uses = uses
	return s
}

var (
	emptyUses = regexp.MustCompile(`(?m)^uses: *\{ *\}`)
	flowUses  = regexp.MustCompile(`(?m)^uses: *\{`)
	blockUses = regexp.MustCompile(`(?m)^uses:\s*\n(?: *(?:#.*)?\r?\n)*( +)|^uses: +#.*\n(?: *(?:#.*)?\r?\n)*( +)`)
)

// addUse reports whether it has changed the file. It leaves a file alone unless the result differs by exactly that entry.
func (e EnvironmentFile) addUse(host, used string) bool {
	name, err := filepath.EvalSymlinks(e.Path)
	if err != nil {
		return false
	}
	info, statErr := os.Stat(name)
	content, err := os.ReadFile(name)
	if statErr != nil || err != nil {
		return false
	}
	text, entry, eol := string(content), host+": "+used, "\n"
	if strings.Contains(text, "\r\n") {
		eol = "\r\n"
	}
	switch {
	case emptyUses.MatchString(text):
		text = emptyUses.ReplaceAllString(text, "uses: {"+entry+"}")
	case flowUses.MatchString(text):
		text = flowUses.ReplaceAllString(text, "${0}"+entry+", ")
	case blockUses.MatchString(text):
		text = blockUses.ReplaceAllString(text, "${0}"+entry+eol+"${1}${2}")
	default:
		text = strings.TrimRight(text, "\r\n") + eol + "uses: {" + entry + "}" + eol
	}
	edited, err := servicefile.ReadEnvironment(name, strings.NewReader(text))
	if err != nil || edited.Uses[host] != used || !reflect.DeepEqual(edited, withUse(e.Settings, host, used)) {
		return false
	}
	return atomicfile.Write(name, []byte(text), info.Mode().Perm()) == nil
}
