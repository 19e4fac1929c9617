// What a container runtime can do on this machine. Without a cgroup to write to, it drops limits and still runs the container.

package executor

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// controller is a kind of limit, by its name in cgroups.
type controller string

const (
	memory controller = "memory"
	cpu    controller = "cpu"
	cpuset controller = "cpuset"
	pids   controller = "pids"
)

// controllerOf returns what enforces an argument of the run command; "" if it sets no limit.
func controllerOf(arg string) controller {
	switch flag, _, _ := strings.Cut(arg, "="); {
	case strings.HasPrefix(flag, "-m"), strings.HasPrefix(flag, "--memory"):
		return memory
	case strings.HasPrefix(flag, "--cpuset-"):
		return cpuset
	case flag == "-c", flag == "--cpus", strings.HasPrefix(flag, "--cpu-"):
		return cpu
	case flag == "--pids-limit":
		return pids
	}
	return ""
}

// engine is what a runtime says of itself.
type engine struct {
	rootless   bool
	oldPodman  bool // before version 4
	oneUser    bool // it has no subordinate ids
	unenforced []controller
	why        string // they are not enforced
}

var oldPodman = regexp.MustCompile(`^\S+ version [0-3]\.`)

// examine takes a runtime that does not describe itself for one that enforces its limits.
func (c *Containers) examine(ctx context.Context, version string) engine {
	if c.docker {
		info, _ := c.ask(ctx, "info", "--format", "{{json .}}")
		return dockerEngine(info)
	}
	info, _ := c.ask(ctx, "info", "--format", "json")
	e := podmanEngine(info, slices.ContainsFunc(c.runArgs, func(arg string) bool { return strings.HasPrefix(arg, "--cgroup-parent") }))
	e.oldPodman = oldPodman.MatchString(version)
	return e
}

// podmanEngine reads podman info. ownParent says that the operator has named a cgroup that the user may write to.
func podmanEngine(text string, ownParent bool) engine {
	var info struct {
		Host struct {
			CgroupVersion, CgroupManager string
			CgroupControllers            *[]controller // the first releases of Podman 3 do not list them
			Security                     struct{ Rootless bool }
			IDMappings                   struct{ UIDMap []struct{} }
		}
	}
	if json.Unmarshal([]byte(text), &info) != nil || !info.Host.Security.Rootless {
		return engine{}
	}
	host := info.Host
	e := engine{rootless: true, oneUser: len(host.IDMappings.UIDMap) < 2, unenforced: []controller{memory, cpu, cpuset, pids}}
	switch {
	case host.CgroupVersion != "v2":
		e.why = "Podman without root needs cgroups v2; boot with systemd.unified_cgroup_hierarchy=1"
	case host.CgroupManager != "systemd" && !ownParent:
		e.why = "Podman has no user bus of systemd; install dbus-user-session and run loginctl enable-linger for the agent's user, as docs/agents.md says"
	default:
		e.why = "systemd does not delegate that to the agent's user; set Delegate= for user@.service, as docs/agents.md says"
		e.unenforced = slices.DeleteFunc(e.unenforced, func(c controller) bool {
			return host.CgroupControllers == nil || slices.Contains(*host.CgroupControllers, c)
		})
	}
	return e
}

// dockerEngine reads docker info.
func dockerEngine(text string) engine {
	var info struct {
		SecurityOptions                             []string
		MemoryLimit, CPUCfsQuota, CPUSet, PidsLimit *bool
	}
	if json.Unmarshal([]byte(text), &info) != nil {
		return engine{}
	}
	e := engine{rootless: slices.Contains(info.SecurityOptions, "name=rootless"), why: "docker info says that its engine cannot enforce that; it needs cgroups v2, and without root a delegation by systemd"}
	for c, enforced := range map[controller]*bool{memory: info.MemoryLimit, cpu: info.CPUCfsQuota, cpuset: info.CPUSet, pids: info.PidsLimit} {
		if enforced != nil && !*enforced {
			e.unenforced = append(e.unenforced, c)
		}
	}
	return e
}

// refusal names the first of the operator's limits that would not hold.
func (e engine) refusal(runArgs []string) error {
	for _, arg := range runArgs {
		if slices.Contains(e.unenforced, controllerOf(arg)) {
			return fmt.Errorf("the limit %s of --container-args would not hold: %s. Or leave the limit out", arg, e.why)
		}
	}
	return nil
}

// Warnings says what the runtime lacks on this machine, although jobs can run.
func (c *Containers) Warnings() (warnings []string) {
	if slices.Contains(c.engine.unenforced, pids) {
		warnings = append(warnings, "the kernel does not limit the processes of a container: "+c.engine.why)
	}
	if c.engine.oneUser {
		warnings = append(warnings, "the agent's user has no range in /etc/subuid and /etc/subgid, so most images cannot be unpacked; add one, and run: podman system migrate")
	}
	return warnings
}

// qualified puts docker.io before a name without a host. Debian's Podman knows no registry to look for one in.
func qualified(image string) string {
	switch first, _, hasPath := strings.Cut(image, "/"); {
	case imageID.MatchString(image):
		return image
	case !hasPath:
		return "docker.io/library/" + image
	case first != "localhost" && !strings.ContainsAny(first, ".:"):
		return "docker.io/" + image
	}
	return image
}

var imageID = regexp.MustCompile(`^(sha256:)?[0-9a-f]{64}$`)
