// This file edits a user's settings file, and keeps its comments and layout.

package recipe

import (
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/service/servicefile"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

func withUse(s model.Settings, host, used string) model.Settings {
	uses := map[string]string{host: used}
	maps.Copy(uses, s.Uses)
	s.Uses = uses
	return s
}

// addEntry adds an entry to a top-level mapping, in the style that the file has for it.
func addEntry(text, field, entry string) string {
	const indented = `(?: *(?:#.*)?\r?\n)*( +)`
	empty := regexp.MustCompile(`(?m)^` + field + `: *\{ *\}`)
	flow := regexp.MustCompile(`(?m)^` + field + `: *\{`)
	block := regexp.MustCompile(`(?m)^` + field + `:\s*\n` + indented + `|^` + field + `: +#.*\n` + indented)
	eol := "\n"
	if strings.Contains(text, "\r\n") {
		eol = "\r\n"
	}
	switch {
	case empty.MatchString(text):
		return empty.ReplaceAllString(text, field+": {"+entry+"}")
	case flow.MatchString(text):
		return flow.ReplaceAllString(text, "${0}"+entry+", ")
	case block.MatchString(text):
		return block.ReplaceAllString(text, "${0}"+entry+eol+"${1}${2}")
	}
	return strings.TrimRight(text, "\r\n") + eol + field + ": {" + entry + "}" + eol
}

// rewrite reports whether it has changed the file. It leaves a file alone unless the edit leads to the wanted settings.
func (e EnvironmentFile) rewrite(want model.Settings, edit func(text string) string) bool {
	name, err := filepath.EvalSymlinks(e.Path)
	if err != nil {
		return false
	}
	info, statErr := os.Stat(name)
	content, err := textfile.Read(name)
	if statErr != nil || err != nil {
		return false
	}
	text := edit(string(content))
	edited, err := servicefile.ReadEnvironment(name, strings.NewReader(text))
	if err != nil || !reflect.DeepEqual(edited, want) {
		return false
	}
	return atomicfile.Write(name, []byte(text), info.Mode().Perm()) == nil
}

// addUse reports whether it has added an entry to the file's uses.
func (e EnvironmentFile) addUse(host, used string) bool {
	want := withUse(e.Settings, host, used)
	edit := func(text string) string { return addEntry(text, "uses", host+": "+used) }
	return want.Uses[host] == used && e.rewrite(want, edit)
}

// replaceBackupFirst reports whether it has replaced an entry of the file's rollout.backup_first.
func (e EnvironmentFile) replaceBackupFirst(old, entry string) bool {
	if e.Rollout.BackupFirst == nil || !slices.Contains(*e.Rollout.BackupFirst, old) {
		return false
	}
	want, entries := e.Settings, slices.Clone(*e.Rollout.BackupFirst)
	entries[slices.Index(entries, old)] = entry
	want.Rollout.BackupFirst = &entries
	return e.rewrite(want, func(text string) string { return strings.ReplaceAll(text, old, entry) })
}
