// This file decides which agents may use Docker's engine. That access is root on the machine, so only docker_access in fleet.yaml grants it.

package setup

import (
	"fmt"
	"slices"
	"strings"
)

// agentKey returns the name by which fleet.yaml refers to one of a host's agents.
func agentKey(host string, r Role) string {
	if r == TrustedAgent {
		return host + trustedSuffix
	}
	return host
}

// namesAgent reports whether key refers to an agent that fleet.yaml lists.
func (d description) namesAgent(key string) bool {
	host, suffixed := strings.CutSuffix(key, trustedSuffix)
	return slices.Contains(d.Agents, key) || suffixed && slices.Contains(d.Trusted, host)
}

// dockerUse describes how an agent uses Docker.
type dockerUse struct {
	Access  bool // Access is set if docker_access lists the agent.
	Runtime bool // Runtime is set if the agent's flags select Docker as the container runtime.
}

func (h HostFiles) dockerUseOf(host string, r Role) dockerUse {
	if !h.fleet.Has(host, r) {
		return dockerUse{}
	}
	runtime, _ := h.agentFlag(host, "--container-runtime")
	if own, given := h.fleet.agentFlags[agentKey(host, r)]; given && r == TrustedAgent {
		runtime, _ = lastFlag(own, "--container-runtime")
	}
	program, _, _ := strings.Cut(runtime, " ")
	return dockerUse{Access: slices.Contains(h.fleet.dockerAccess, agentKey(host, r)), Runtime: strings.HasSuffix(program, "docker")}
}

// NeedsDockerGroup reports whether a unit of the host joins the group docker.
func (p page) NeedsDockerGroup() bool {
	return p.HostFiles().dockerUseOf(p.Host, Agent).Access || p.HostFiles().dockerUseOf(p.Host, TrustedAgent).Access
}

// DockerNotes returns notes for the operator about a machine's agents. They say which agents have root
// access through Docker and what that exposes, and which cannot reach Docker.
func (h HostFiles) DockerNotes(host string) (notes []string) {
	for _, r := range []Role{Agent, TrustedAgent} {
		switch use := h.dockerUseOf(host, r); {
		case use.Access:
			notes = append(notes, fmt.Sprintf("docker_access lets %s use Docker, so its jobs can become root on this machine", r.user()))
		case use.Runtime:
			notes = append(notes, fmt.Sprintf("%s has --container-runtime docker, and does not start without access to Docker. "+
				"That access is root on this machine; to grant it, add %s to docker_access in fleet.yaml", r.user(), agentKey(host, r)))
		}
	}
	if h.dockerUseOf(host, Agent) == (dockerUse{}) {
		return notes
	}
	for _, other := range []struct {
		role    Role
		exposed string
	}{{TrustedAgent, "the trusted agent's secrets and releases"}, {DeployHost, "the services of this deploy host"}} {
		if h.fleet.Has(host, other.role) {
			notes = append(notes, "warning: through Docker, a job of any branch or pull request can reach "+other.exposed+
				"; move the agent to another machine, or use Podman")
		}
	}
	return notes
}
