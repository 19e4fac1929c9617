// This file detects what a container runtime can do on this machine. That is needed because a runtime without a writable cgroup silently ignores resource
// limits.

package container

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// Controller is the name of a cgroup controller.
type Controller string

// The limits that a runtime may be unable to enforce.
const (
	Memory Controller = "memory"
	CPU    Controller = "cpu"
	CPUSet Controller = "cpuset"
	Pids   Controller = "pids"
)

// controllerOf returns the cgroup controller that enforces an argument of the run command, or "" if the argument sets no limit.
func controllerOf(arg string) Controller {
	switch flag, _, _ := strings.Cut(arg, "="); {
	case strings.HasPrefix(flag, "-m"), strings.HasPrefix(flag, "--memory"):
		return Memory
	case strings.HasPrefix(flag, "--cpuset-"):
		return CPUSet
	case flag == "-c", flag == "--cpus", strings.HasPrefix(flag, "--cpu-"):
		return CPU
	case flag == "--pids-limit":
		return Pids
	}
	return ""
}

// engine holds the properties that a runtime reports.
type engine struct {
	docker          bool
	rootless        bool
	oldPodman       bool // whether Podman is older than version 4
	containerdStore bool // Docker keeps its images in containerd
	// oneUser is true if the account that runs the container runtime has no subordinate user IDs. Each container is then limited to one user ID.
	oneUser        bool
	stacksProfiles bool // crun adds its own AppArmor profile to a container's; see Runtime.NeedsLauncher
	unenforced     []Controller
	why            string // why the limits are not enforced
	store          string // the folder in which the container runtime stores images
}

var oldPodman = regexp.MustCompile(`^\S+ version [0-3]\.`)

// examine asks Docker or Podman for its capabilities. If it reports nothing, it is assumed to enforce resource limits.
func (r *Runtime) examine(ctx context.Context, version string) engine {
	if strings.HasPrefix(version, "Docker") { // This matches only the real Docker, because Podman's docker wrapper prints its name in lower case.
		info, _ := r.ask(ctx, "info", "--format", "{{json .}}")
		e := dockerEngine(info)
		e.docker, e.containerdStore = true, strings.Contains(info, "io.containerd.snapshotter")
		e.store = storeIn(info)
		return e
	}
	info, _ := r.ask(ctx, "info", "--format", "json")
	e := podmanEngine(info, slices.ContainsFunc(r.runArgs, func(arg string) bool { return strings.HasPrefix(arg, "--cgroup-parent") }))
	e.oldPodman, e.store = oldPodman.MatchString(version), storeIn(info)
	return e
}

// podmanEngine parses the output of `podman info`. The parameter ownParent is true if the operator has set a parent cgroup that the user may write to.
func podmanEngine(text string, ownParent bool) engine {
	var info struct {
		Host struct {
			CgroupVersion, CgroupManager string
			CgroupControllers            *[]Controller // early releases of Podman 3 do not list the controllers
			Security                     struct{ Rootless, AppArmorEnabled bool }
			OCIRuntime                   struct{ Name string }
			IDMappings                   struct{ UIDMap []struct{} }
		}
	}
	if json.Unmarshal([]byte(text), &info) != nil {
		return engine{}
	}
	host := info.Host
	if !host.Security.Rootless {
		e := engine{stacksProfiles: host.Security.AppArmorEnabled && isCrun(host.OCIRuntime.Name)}
		// Some virtual servers are containers themselves. There a drill's lower share of the CPU would keep it from starting.
		if host.CgroupVersion == "v2" && host.CgroupControllers != nil && !slices.Contains(*host.CgroupControllers, CPU) {
			e.unenforced, e.why = []Controller{CPU}, "this machine has no cgroup controller for the CPU"
		}
		return e
	}
	e := engine{rootless: true, oneUser: len(host.IDMappings.UIDMap) < 2, unenforced: []Controller{Memory, CPU, CPUSet, Pids}}
	switch {
	case host.CgroupVersion != "v2":
		e.why = "Podman without root needs cgroups v2; boot with systemd.unified_cgroup_hierarchy=1"
	case host.CgroupManager != "systemd" && !ownParent:
		e.why = "Podman cannot reach systemd's user bus; install dbus-user-session and run loginctl enable-linger for the agent's user, " +
			"as docs/reference/agents.md says"
	default:
		e.why = "systemd does not delegate the cgroup controller to the agent's user; set Delegate= for user@.service, as docs/reference/agents.md says"
		e.unenforced = slices.DeleteFunc(e.unenforced, func(c Controller) bool {
			return host.CgroupControllers == nil || slices.Contains(*host.CgroupControllers, c)
		})
	}
	return e
}

// dockerEngine parses the output of `docker info`.
func dockerEngine(text string) engine {
	var info struct {
		SecurityOptions                             []string
		DefaultRuntime                              string
		MemoryLimit, CPUCfsQuota, CPUSet, PidsLimit *bool
	}
	if json.Unmarshal([]byte(text), &info) != nil {
		return engine{}
	}
	e := engine{
		rootless:       slices.Contains(info.SecurityOptions, "name=rootless"),
		stacksProfiles: slices.Contains(info.SecurityOptions, "name=apparmor") && isCrun(info.DefaultRuntime),
		why:            "docker info reports no support for this limit; Docker needs cgroups v2, and rootless Docker also needs cgroup delegation by systemd",
	}
	for c, enforced := range map[Controller]*bool{Memory: info.MemoryLimit, CPU: info.CPUCfsQuota, CPUSet: info.CPUSet, Pids: info.PidsLimit} {
		if enforced != nil && !*enforced {
			e.unenforced = append(e.unenforced, c)
		}
	}
	return e
}

func isCrun(ociRuntime string) bool { return strings.Contains(ociRuntime, "crun") }

// NeedsLauncher reports whether a container must start with a Launcher for its processes to signal each other.
//
// With the option no-new-privileges, crun stacks its own AppArmor profile on the container's, and the container's
// profile denies every signal to a peer with that stacked name. A Launcher sets the same restriction without the option.
func (r *Runtime) NeedsLauncher() bool { return r.engine.stacksProfiles }

// Enforces reports whether the runtime can enforce a kind of resource limit on its containers.
func (r *Runtime) Enforces(c Controller) bool { return !slices.Contains(r.engine.unenforced, c) }

// WhyUnenforced explains why the runtime cannot enforce some resource limits on this machine, and how to fix that.
func (r *Runtime) WhyUnenforced() string { return r.engine.why }

// CheckOperatorLimits returns an error for the first resource limit in the operator's run options that the runtime cannot enforce.
func (r *Runtime) CheckOperatorLimits() error {
	for _, arg := range r.runArgs {
		if !r.Enforces(controllerOf(arg)) {
			return fmt.Errorf("the limit %s of --container-args cannot be enforced: %s. Or remove the limit from --container-args", arg, r.engine.why)
		}
	}
	return nil
}

// Warnings says what the runtime lacks on this machine, although containers can run.
func (r *Runtime) Warnings() (warnings []string) {
	if !r.Enforces(Pids) {
		warnings = append(warnings, "the kernel does not limit the processes of a container: "+r.engine.why)
	}
	if r.engine.oneUser {
		warnings = append(warnings,
			"the agent's user has no range in /etc/subuid and /etc/subgid, so most images cannot be unpacked; add one, and run: podman system migrate")
	}
	return warnings
}
