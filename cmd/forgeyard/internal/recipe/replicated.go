// This file edits the user's files after env replicate, so that applying them takes nothing back.

package recipe

import (
	"regexp"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// AsExternal returns the settings that a server's environment has once it is a database elsewhere.
func AsExternal(s model.Settings, x model.External) model.Settings {
	if x.Authority != "" { // A block of YAML ends with a line break.
		x.Authority = strings.TrimSpace(x.Authority) + "\n"
	}
	s.External, s.Listen, s.Home, s.Access = &x, "", nil, nil
	s.Rollout.Absent = max(1, s.Rollout.Absent)
	if s.Rollout.Watch == nil { // There is no process to watch.
		s.Rollout.Watch = new(model.Duration)
	}
	return s
}

var (
	// serverFields matches the fields that only a server has, with their comments.
	serverFields = regexp.MustCompile(`(?m)(^#.*\n)*^(listen|home|access):.*\n( +.*\n)*(\r?\n)?`)
	zeroAbsent   = regexp.MustCompile(`\babsent: *0\b`)
)

// MakeFileExternal edits the file of an environment that has become a database elsewhere. It looks in and below the
// working directory. It returns the files that it has changed, and whether the environment now has a fitting file.
func MakeFileExternal(environment string, x model.External) (edited []string, isDone bool) {
	isExternal := func(e EnvironmentFile) bool { return e.External != nil }
	return editFiles(environment, isExternal, func(e EnvironmentFile) bool {
		return e.rewrite(AsExternal(e.Settings, x), withLineFeeds(func(text string) string {
			text = strings.NewReplacer(
				"# Where PostgreSQL runs.",
				"# A database on a server elsewhere. This environment backs it up and restores it.",
				"# It runs on one of the hosts with these labels, and stays there.",
				"# Any host with these labels may do that.",
			).Replace(serverFields.ReplaceAllString(text, ""))
			if e.Rollout.Watch == nil {
				text = addEntry(text, "rollout", "watch: 0s")
			}
			return withAbsent(e, text) + externalField(x)
		}))
	})
}

// AllowAbsentHost is like MakeFileExternal for an application that is to be deployed while one host is absent.
func AllowAbsentHost(environment string) (edited []string, isDone bool) {
	allows := func(e EnvironmentFile) bool { return e.Rollout.Absent > 0 }
	return editFiles(environment, allows, func(e EnvironmentFile) bool {
		want := e.Settings
		want.Rollout.Absent = 1
		return e.rewrite(want, withLineFeeds(func(text string) string { return withAbsent(e, text) }))
	})
}

// editFiles leaves several files of one environment alone, because some of them may belong to another fleet.
func editFiles(environment string, fits, edit func(EnvironmentFile) bool) (edited []string, isDone bool) {
	switch files := FindNeighbours(".").named(environment); {
	case len(files) != 1:
		return nil, false
	case fits(files[0]):
		return nil, true
	case edit(files[0]):
		return []string{files[0].Path}, true
	}
	return nil, false
}

// withLineFeeds lets an edit work on lines that end with a line feed, and keeps the line ends of the file.
func withLineFeeds(edit func(string) string) func(string) string {
	return func(text string) string {
		edited := edit(strings.TrimRight(strings.ReplaceAll(text, "\r\n", "\n"), "\n") + "\n")
		if strings.Contains(text, "\r\n") {
			return strings.ReplaceAll(edited, "\n", "\r\n")
		}
		return edited
	}
}

func withAbsent(e EnvironmentFile, text string) string {
	switch {
	case e.Rollout.Absent > 0:
		return text
	case zeroAbsent.MatchString(text):
		return zeroAbsent.ReplaceAllString(text, "absent: 1")
	}
	return addEntry(text, "rollout", "absent: 1")
}

func externalField(x model.External) string {
	text := "\n# The database is on another server, and the secret has its URL.\nexternal:\n"
	text += "  url_secret: " + x.URLSecret + "\n"
	if x.Disk != "" {
		text += "  disk: " + x.Disk + "   # a restore does not fill it, because the fleet's own database is there too\n"
	}
	if x.Authority != "" {
		text += "  authority: |\n    " + strings.ReplaceAll(strings.TrimSpace(x.Authority), "\n", "\n    ") + "\n"
	}
	return text
}
