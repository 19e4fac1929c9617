// This file inspects an agent's flags to decide which files to copy to its machine, and whether the agent uses Podman.

package setup

import (
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// agentFlag returns the last value given for a flag of a machine's agent, and whether the flag is set at all.
func (h HostFiles) agentFlag(host, name string) (value string, given bool) {
	args := slices.Concat(h.fleet.agentFlags["all"], h.fleet.agentFlags[host])
	if text, edited := h.editedAgentUnit(host); edited {
		args = strings.Fields(strings.ReplaceAll(string(text), `"`, ""))
	}
	return lastFlag(args, name)
}

// editedAgentUnit returns the systemd unit of a host's agent, and whether the operator has edited it (see Overrides).
func (h HostFiles) editedAgentUnit(host string) (text []byte, edited bool) {
	if !h.fleet.Has(host, Agent) {
		return nil, false
	}
	dir := h.fleet.HostDir(host)
	text, err := os.ReadFile(filepath.Join(dir, string(AgentUnit)))
	return text, err == nil && Digest(text) != readDigests(filepath.Join(dir, generatedFile))[string(AgentUnit)]
}

func lastFlag(args []string, name string) (value string, given bool) {
	for i, arg := range args {
		if flag, own, joined := strings.Cut(arg, "="); flag == name {
			value, given = own, true
			if !joined && i+1 < len(args) {
				value = args[i+1]
			}
		}
	}
	return value, given
}

// secretsFolder returns the subfolder of files/agent that a host's --secrets-dir names, or "" if it names none.
func (h HostFiles) secretsFolder(host string) string {
	dir, _ := h.agentFlag(host, "--secrets-dir")
	if rel, err := filepath.Rel("/etc/"+Agent.user(), dir); err == nil && filepath.IsLocal(rel) {
		return rel
	}
	return ""
}

// withholdSecrets removes other agents' secrets from the files to be installed on a machine. It also removes the default "secrets" folder,
// unless this machine's agent uses it. An agent without --secrets-dir runs untrusted builds, which can read all of the agent's files.
func (h HostFiles) withholdSecrets(host string, files map[string][]byte) {
	secret := map[string]bool{"secrets": true}
	for _, other := range h.fleet.Agents {
		secret[h.secretsFolder(other)] = true
	}
	delete(secret, h.secretsFolder(host))
	maps.DeleteFunc(files, func(name string, _ []byte) bool { return secret[path.Dir(name)] })
}

// Podman reports whether the host's agent runs containers with Podman.
func (p page) Podman() bool {
	runtime, named := p.HostFiles().agentFlag(p.Host, "--container-runtime")
	only, given := p.HostFiles().agentFlag(p.Host, "--containers-only")
	return p.Agent && (strings.Contains(runtime, "podman") || !named && given && only != "false")
}
