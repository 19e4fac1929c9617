// This file expands the shorthand forms in a job's specification, such as a script in place of argv.

package model

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
)

// Shell is the interpreter for the script in a `run` field.
const Shell = "/bin/sh"

// ShellArgv is the command that runs a script. It stops at the first command that fails.
func ShellArgv(script string) []string { return []string{Shell, "-ec", script} }

// Expanded returns the job without shorthand, so that daemons of every Forgeyard version understand
// it. Scripts become argument lists, and output paths are cleaned. The job must be valid.
func (j JobSpec) Expanded() JobSpec {
	if j.Run != "" {
		j.Argv, j.Run = ShellArgv(j.Run), ""
	}
	if j.When == OnSuccess {
		j.When = ""
	}
	j.Steps, j.Outputs, j.Cache = slices.Clone(j.Steps), slices.Clone(j.Outputs), slices.Clone(j.Cache)
	for i, dir := range j.Cache {
		j.Cache[i] = cleanCache(dir)
	}
	for i, s := range j.Steps {
		if s.Run != "" {
			j.Steps[i] = Step{Name: s.Name, Argv: ShellArgv(s.Run)}
		}
	}
	for i := range j.Outputs {
		o := &j.Outputs[i]
		o.Path = o.cleanPath()
		if o.When == OnSuccess {
			o.When = ""
		}
	}
	return j
}

// cleanPath returns the output's stored path. The path of an image is its name, which is also its folder in a release.
func (o Output) cleanPath() string {
	if o.Image && o.Path == "" {
		return o.Name
	}
	return cleanPath(o.Path)
}

// cleanPath turns "./dist" and "dist/" into "dist". It leaves a path with ".." unchanged for validation to refuse,
// because cleaning would change its meaning if it passes through a symlink.
func cleanPath(p string) string {
	if p == "" || slices.Contains(strings.Split(p, "/"), "..") {
		return p
	}
	return path.Clean(p)
}

func (j JobSpec) validateScripts() error {
	if j.Run != "" && len(j.Argv)+len(j.Steps) > 0 {
		return errors.New("run: a job may have only one of run, argv and steps")
	}
	if err := texts("run", []string{j.Run}, 1, MaxArgumentBytes); err != nil {
		return err
	}
	for i, s := range j.Steps {
		if s.Run != "" && len(s.Argv) > 0 {
			return fmt.Errorf("steps[%d].run: a step may have run or argv, not both", i)
		}
		if err := texts("run", []string{s.Run}, 1, MaxArgumentBytes); err != nil {
			return fmt.Errorf("steps[%d].%w", i, err)
		}
	}
	return nil
}
