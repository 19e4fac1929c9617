// This file recovers the secret values of a process that kept running through a keeper upgrade. The
// upgraded keeper needs them to go on masking that process's output.

package machine

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
)

// secretsOf returns the secrets among a command's variables.
func secretsOf(c process.Command) map[string]string {
	values := maps.Clone(c.Env)
	maps.DeleteFunc(values, func(name, _ string) bool { return !slices.Contains(c.Service.Secrets, name) })
	return values
}

// InheritedSecrets returns the secret values of a service process that was started before the keeper's upgrade. "key" identifies the process,
// which Run must not have adopted yet. "names" lists the environment variables to look up, and those that cannot be found are omitted.
func (m *Machine) InheritedSecrets(key string, names []string) (values map[string]string, found bool) {
	m.running.mu.Lock()
	var id identity
	if s := m.running.inherited[key]; s != nil {
		id, values, found = s.identity, maps.Clone(s.secrets), true
	}
	m.running.mu.Unlock()
	if !found || len(values) > 0 || len(names) == 0 {
		return values, found
	}
	// A keeper older than 0.6.0 started the process, and did not hand over the process's secrets.
	variables := m.containers.variablesOf(id.Container)
	if id.Container == "" {
		variables = variablesBelow(id.PID, id.Mark)
	}
	values = map[string]string{}
	for _, variable := range variables {
		if name, value, _ := strings.Cut(variable, "="); slices.Contains(names, name) && values[name] == "" {
			values[name] = value
		}
	}
	return values, true
}

// variablesOf returns the environment variables of the process in a running container, or nil if they cannot be read.
func (c *containers) variablesOf(name string) []string {
	var inside supervisor.Contained
	if text, err := os.ReadFile(c.folder(name, supervisor.ContainedFile)); err != nil || json.Unmarshal(text, &inside) != nil {
		return nil
	}
	return inside.Env
}

// variablesBelow returns the environment variables of all processes whose environment contains `mark`, a NAME=VALUE string.
// Those of the supervisor's direct children come first, because deeper descendants may have values that a script has changed.
func variablesBelow(supervisorPID int, mark string) (variables []string) {
	dirs, _ := filepath.Glob("/proc/[0-9]*") // Glob cannot fail, because the pattern is valid.
	for _, dir := range dirs {
		text, _ := os.ReadFile(filepath.Join(dir, "environ")) // the process may have ended, or belong to another user
		own := strings.Split(string(text), "\x00")
		if !slices.Contains(own, mark) {
			continue
		}
		if status, _ := os.ReadFile(filepath.Join(dir, "status")); strings.Contains(string(status), "\nPPid:\t"+strconv.Itoa(supervisorPID)+"\n") {
			variables = append(own, variables...)
		} else {
			variables = append(variables, own...)
		}
	}
	return variables
}
