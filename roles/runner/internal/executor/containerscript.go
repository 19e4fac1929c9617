// This file generates a container's first process, a shell script that runs the steps and passes on signals.
//
// One container for all steps costs one start, and background processes live on into later steps. The
// script arrives as one line on standard input, so that no secret is in an argument, in a file or in the
// runtime's records.

package executor

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// These are the paths of the task's directories inside a container. They are the same for every job, because caches
// contain absolute paths.
const (
	insideDir      = "/forgeyard/job"
	insideHome     = "/forgeyard/home"
	insideTemp     = "/tmp"
	insideProgress = "/forgeyard/step"
)

// bootstrap is the shell command that reads the script from standard input and runs it. It sets $1 to a newline for the script's use.
const bootstrap = "exec 2>&1; set -- '\n'; IFS= read -r fy_script && eval \"$fy_script\""

// stopLine, on standard input, sends SIGTERM to every process of the job.
const stopLine = "stop\n"

// prologue begins the shell script that runs a job in a container. It starts a background process that
// reads stdin and kills the job at EOF, because EOF means that the container runtime's client has
// exited. Signalling all processes (pid -1) does not reach PID 1, so PID 1 is sent SIGUSR1 separately.
const prologue = `umask 022; ulimit -c 0; fy_stop=; trap fy_stop=1 USR1; exec 3<&0 </dev/null; ` +
	`(trap '' HUP TERM; if read -r line <&3; then s=TERM; else s=KILL; fi; kill -USR1 1; kill -$s -1; kill -CONT -1) >/dev/null 2>&1 & ` +
	`exec 3<&-; ` +
	// After SIGTERM, wait for the other processes, because the exit of PID 1 would cut their grace period short.
	`fy_end() { while [ "$fy_stop" ] && kill -0 -1; do sleep 0.1 || sleep 1; done 2>/dev/null; exit "$1"; }; `

type script struct {
	text       string
	unexported []string // NAME=VALUE of the variables whose names a shell cannot export
}

func scriptOf(t Task) (s script) {
	variables := map[string]string{"HOME": insideHome, "TMPDIR": insideTemp}
	t.addVariables(variables)
	var b strings.Builder
	b.WriteString(prologue)
	// Export the job's variables only for the steps, so that its PATH or IFS cannot affect this script.
	b.WriteString(`fy_export() { export LANG="${LANG:-C.UTF-8}"; `)
	for _, name := range slices.Sorted(maps.Keys(variables)) {
		if variable := name + "=" + variables[name]; model.ValidSecretName(name) {
			// Exporting a variable that is read-only in bash, such as UID, would abort the script. The prefix `command` prevents that.
			fmt.Fprintf(&b, "command export %s; ", quote(variable))
		} else if !strings.ContainsAny(name, "=*") {
			s.unexported = append(s.unexported, variable)
		}
	}
	b.WriteString("}; ")
	for i, step := range t.Steps {
		fmt.Fprintf(&b, "echo %d >%s; ", i, insideProgress)
		if step.Name != "" {
			fmt.Fprintf(&b, `printf '== step %%s\n' %s; `, quote(step.Name))
		}
		b.WriteString(`(fy_export "$1"; exec`)
		for _, arg := range step.Argv {
			b.WriteString(" " + quote(arg))
		}
		b.WriteString(`); fy_status=$?; [ "$fy_status$fy_stop" = 0 ] || fy_end $fy_status; `)
	}
	s.text = b.String() + "fy_end 0\n"
	return s
}

// quote quotes text as one shell word that contains no literal newline.
func quote(text string) string {
	return "'" + strings.NewReplacer("'", `'\''`, "\n", `'"$1"'`).Replace(text) + "'"
}
