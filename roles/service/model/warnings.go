// This file finds the parts of a valid service file that probably do not do what their author meant. Such files are
// already in use, so these are warnings and not errors.

package model

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
)

var variableReference = regexp.MustCompile(`\$\{?([A-Za-z_][A-Za-z0-9_]*)`)

// Warnings lists the entries of service.yaml that have no effect, and any variable references that no shell will expand.
func (r Revision) Warnings() []string {
	s, warnings := r.Service, slices.Clone(r.Ignored)
	check := func(field string, argv []string) error {
		if name := r.unexpandedVariable(argv); name != "" {
			warnings = append(warnings, fmt.Sprintf("%s: the program gets $%s as it is written, because no shell reads a list; "+
				"for the value, write the whole command as one line, like run: 'exec PROGRAM \"$%[2]s\"'", field, name))
		}
		return nil
	}
	if len(s.Processes) > 0 { // With named processes, s.Run and s.Args are copies from the process "web". Clear them, so that no warning appears twice.
		s.Run, s.Args = nil, nil
	}
	_ = s.eachCommand(check) // The error is ignored, because the function check never returns one.
	_ = check("args", s.Args)
	for _, name := range names(s.Processes) {
		_ = check("processes."+name+".args", s.Processes[name].Args)
	}
	for _, name := range names(s.Tasks) {
		_ = check("tasks."+name+".args", s.Tasks[name].Args)
	}
	return warnings
}

// unexpandedVariable looks in argv for a reference to one of the service's variables that no shell
// will expand. It returns the first such variable, or "".
func (r Revision) unexpandedVariable(argv []string) string {
	for i, arg := range argv {
		// An argument that follows -c and contains a space is taken to be a shell script, in which variables are
		// expanded.
		isScript := i > 0 && argv[i-1] == "-c" && strings.Contains(arg, " ")
		if isScript || slices.Contains([]string{"sh", "ash", "bash", "dash", "ksh", "zsh"}, path.Base(arg)) {
			return ""
		}
		for _, match := range variableReference.FindAllStringSubmatch(arg, -1) {
			name := match[1]
			if _, set := r.Env[name]; set || name == "PORT" || strings.HasPrefix(name, "FORGEYARD_") || slices.Contains(r.Service.Secrets, name) {
				return name
			}
		}
	}
	return ""
}
