// Package pipes makes a backup's `dump` or `load` command fail if any program in a pipe fails. A shell reports only the last program's exit status, so
// `pg_dump | gzip` would succeed with an empty file.
//
// The command is changed when it runs, and not when its file is read, so that revision ids stay the same.
package pipes

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

const advice = "write to a file instead of a pipe"

// withPipefail is a script that runs the shell $0 with `-o pipefail`. It falls back to bash if the shell lacks that option, as Debian 12's sh does.
const withPipefail = `if (set -o pipefail) 2>/dev/null; then exec "$0" -o pipefail "$@"; fi
if command -v bash >/dev/null; then exec bash --posix -O xpg_echo -o pipefail "$@"; fi
echo '` + model.LogWarning + `the shell has no pipefail, so a failure inside a pipe goes unnoticed; add bash, or ` + advice + `' >&2
exec "$0" "$@"`

var (
	pipe       = regexp.MustCompile(`(^|[^|])\|($|[^|])`)
	shellName  = regexp.MustCompile(`^(a|ba|da|k|z)?sh$`)
	scriptFlag = regexp.MustCompile(`^-[a-z]*c[a-z]*$`)
	// innerScript matches a command that starts a nested shell, which does not inherit the option pipefail.
	innerScript = regexp.MustCompile(`\b(?:[a-z]{0,2}sh|su|runuser|flock)\b[^|;&'"]* -[a-z]*c +('[^']*'|"[^"]*")`)
)

func isScript(argv []string) bool {
	return len(argv) > 0 && shellName.MatchString(path.Base(argv[0])) && slices.ContainsFunc(argv, scriptFlag.MatchString)
}

func hasUncheckedPipe(script string) bool {
	return pipe.MatchString(script) && !strings.Contains(script, "pipefail")
}

// Strict rewrites a command so that it fails if any stage of a pipeline in its script fails.
func Strict(argv []string) []string {
	if !isScript(argv) || !slices.ContainsFunc(argv, pipe.MatchString) {
		return argv
	}
	if path.Base(argv[0]) == "bash" { // bash needs its long options, such as --login, to come first.
		return slices.Insert(slices.Clone(argv), slices.IndexFunc(argv, scriptFlag.MatchString), "-o", "pipefail")
	}
	return append([]string{argv[0], "-c", withPipefail}, argv...)
}

// Warnings names the backup commands that contain a pipe for which Strict cannot enable pipefail.
func Warnings(steps model.BackupSteps) (warnings []string) {
	for i, argv := range [][]string{steps.Dump, steps.Load} {
		text := strings.Join(argv, " ")
		hidden := !isScript(argv) && slices.ContainsFunc(argv, scriptFlag.MatchString) && hasUncheckedPipe(text)
		if hidden || slices.ContainsFunc(innerScript.FindAllString(text, -1), hasUncheckedPipe) {
			warnings = append(warnings, fmt.Sprintf("backup.%s: a nested shell runs its pipe, so a failure inside that pipe goes unnoticed; "+
				"begin that script with set -o pipefail, or %s", []string{"dump", "load"}[i], advice))
		}
	}
	return warnings
}

// Notes returns the warnings for a rollout plan about shell pipes in a service's backup commands. For
// an image the warning is conditional, because the image's shell is not known at planning time.
func Notes(s model.Service) []string {
	notes := Warnings(s.Backup)
	if notes == nil && s.Image != "" && slices.ContainsFunc(slices.Concat(s.Backup.Dump, s.Backup.Load), hasUncheckedPipe) {
		return []string{"backup: a failure inside a pipe is noticed only if the image has bash, or a shell with pipefail; each backup warns if it has neither"}
	}
	return notes
}
