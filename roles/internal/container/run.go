// This file builds the command that runs a container.

package container

import (
	"fmt"
	"maps"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
)

// RunFailed is the exit status with which podman or docker reports that it could not start the container.
const RunFailed = 125

// Spec describes a container. It is removed when it exits, gains no privileges, and has no log in the runtime.
type Spec struct {
	Name   string
	Labels map[string]string
	// Image is a name or an id. The caller has checked that it cannot be taken for an option.
	Image      string
	Entrypoint string   // default: the image's
	Args       []string // default: the image's CMD
	Workdir    string
	// Loaded says that the image is in the runtime's store, and must not be pulled.
	Loaded        bool
	NoHealthcheck bool

	// Env has NAME=VALUE pairs, and EnvFile has lines of them. The runtime records both, so they are not for secrets.
	Env     []string
	EnvFile string
	Mounts  []Mount
	// AsCaller chooses the container's user so that the files it writes are owned, on the machine, by the user of the calling process.
	AsCaller  bool
	AsRoot    bool
	Namespace *UserNamespace // the container's user namespace; allowed only if Runtime.MapsUsers is true
	Groups    []int          // the supplementary group ids, as the container sees them
	// Threads limits the container's threads, if the runtime can enforce that. Zero selects the runtime's default.
	Threads int

	// SharedMemory is the size of /dev/shm in bytes. If it is 0, the size comes from the operator's
	// container options. If they set none, it is the larger of Memory and 1 GiB.
	SharedMemory int64
	// Hostname is the container's host name. It is ignored if the operator's options make the container
	// share the host name of the machine or of another container.
	Hostname string
	// HideVolumes leaves out the anonymous volumes for the image's VOLUME folders. Only Podman can do that.
	HideVolumes bool

	Memory  int64   // in bytes, swap included; 0: no limit
	CPUs    float64 // 0: no limit
	Publish []Port
	// Hosts has further names that the container resolves, with their IP addresses.
	Hosts map[string]string
	// Network is the name of the container's network. A network in the operator's runtime options takes precedence.
	Network string
	// Join names a container whose network this one shares. The operator's options about networks are then left out.
	Join string
	// Isolated gives the container no network, whatever the operator's options say.
	Isolated bool
	// Background gives it only a small share of a busy processor.
	Background bool

	Interactive bool // standard input stays connected
	Terminal    bool

	launched bool // true if the container's first process is a Launcher, which forbids new privileges itself
}

// minSharedMemory overrides the container runtimes' default of 64 MB, which is too small for
// PostgreSQL and browsers. Only pages in use consume memory.
const minSharedMemory = 1 << 30

// UserNamespace maps each user or group id n in a container to the id First+n on the host. Only a single range
// is supported. With several ranges, Podman copies the whole image, and Podman 4.3 then fails to mount the copy.
type UserNamespace struct {
	First, Size uint32
}

func (n UserNamespace) options() []string {
	ids := fmt.Sprintf("0:%d:%d", n.First, n.Size)
	return []string{"--uidmap", ids, "--gidmap", ids}
}

// MapsUsers reports whether each container can be given its own UserNamespace. That needs Podman running as root, because
// Docker has at most one user namespace for all containers. It is also false if the operator has set a user namespace option.
func (r *Runtime) MapsUsers() bool {
	return !r.engine.docker && !r.engine.rootless && !r.operatorSets("--userns", "--uidmap", "--gidmap", "--subuidname", "--subgidname")
}

// Mount makes a file or folder of this machine visible in a container.
type Mount struct {
	Source, Target string
	ReadOnly       bool
	Shared         bool // other containers mount it too, which matters to SELinux
}

func (m Mount) option() string {
	mode := "Z"
	if m.Shared {
		mode = "z"
	}
	if m.ReadOnly {
		mode = "ro," + mode
	}
	return m.Source + ":" + m.Target + ":" + mode
}

// Port is a container's TCP port that is published on this machine's loopback.
type Port struct {
	Outside int // the port on this machine; if 0, see Runtime.PublishedPort
	Inside  int
}

func (p Port) option() string {
	if p.Outside == 0 {
		return fmt.Sprintf("127.0.0.1::%d", p.Inside)
	}
	return fmt.Sprintf("127.0.0.1:%d:%d", p.Outside, p.Inside)
}

// untypableKeys effectively disables Docker's detach key sequence, which cannot be turned off. Its bytes never occur in UTF-8,
// so nobody can type them. Docker holds back any key that starts the sequence, so the default sequence would delay Ctrl-P.
const untypableKeys = "\xff,\xfe,\xc0,\xfd,\xc1,\xfc,\xf8,\xfb"

// RunCommand returns the command that runs a container in the foreground.
func (r *Runtime) RunCommand(s Spec) []string {
	args := []string{
		"run", "--rm", "--name", s.Name, "--cap-drop", "MKNOD",
		"--log-driver", "none", // Turn off the runtime's own log, because that copy of the output would have unmasked secrets and no size limit.
	}
	add := func(wanted bool, more ...string) {
		if wanted {
			args = append(args, more...)
		}
	}
	for _, label := range slices.Sorted(maps.Keys(s.Labels)) {
		args = append(args, "--label", label+"="+s.Labels[label])
	}
	for _, variable := range s.Env {
		args = append(args, "--env", variable)
	}
	for _, m := range s.Mounts {
		args = append(args, "--volume", m.option())
	}
	for _, name := range slices.Sorted(maps.Keys(s.Hosts)) {
		args = append(args, "--add-host", name+":"+s.Hosts[name])
	}
	for _, group := range s.Groups {
		args = append(args, "--group-add", strconv.Itoa(group))
	}
	for _, p := range s.Publish {
		args = append(args, "--publish", p.option())
	}
	// Omit the option if the container starts through a Launcher, which applies the same restriction itself. See NeedsLauncher.
	add(!s.launched, "--security-opt", "no-new-privileges")
	add(s.Hostname != "" && !r.operatorSets("--uts") && !r.operatorSharesNetwork(), "--hostname", s.Hostname)
	add(s.HideVolumes, "--image-volume", "ignore")
	add(s.SharedMemory == 0 && !r.operatorSets("--ipc", "--shm-size"), "--shm-size", strconv.FormatInt(max(s.Memory, minSharedMemory), 10))
	add(s.Entrypoint != "", "--entrypoint", s.Entrypoint)
	add(s.Workdir != "", "--workdir", s.Workdir)
	add(s.Loaded, "--pull", "never")
	add(s.NoHealthcheck, "--no-healthcheck")
	add(s.EnvFile != "", "--env-file", s.EnvFile)
	add(s.AsCaller, "--user", r.callerInside())
	add(s.AsRoot, "--user", "0:0")
	if s.Namespace != nil {
		args = append(args, s.Namespace.options()...)
	}
	// Docker lets every user of a container listen on any port, but Podman needs a setting for the ports below 1024.
	lowPort := slices.ContainsFunc(s.Publish, func(p Port) bool { return p.Inside < 1024 })
	add((s.Isolated || lowPort && !r.operatorSharesNetwork()) && !r.engine.docker, "--sysctl", "net.ipv4.ip_unprivileged_port_start=0")
	add(s.Threads != 0 && r.Enforces(Pids), "--pids-limit", strconv.Itoa(s.Threads))
	add(s.Interactive, "--interactive")
	add(s.Terminal, "--tty")
	add(s.Terminal && r.engine.docker, "--detach-keys="+untypableKeys)
	add(!r.engine.docker, "--http-proxy=false", "--detach-keys=")
	add(r.engine.oldPodman, "--stop-timeout", "0") // Old versions of Podman have no `rm --time`, and use this timeout instead.
	args = append(args, r.operatorArgs(s)...)
	// These limits come after the operator's options, and so override them. The operator's limits thus act as defaults for containers without their own.
	add(s.Memory != 0, "--memory", strconv.FormatInt(s.Memory, 10), "--memory-swap", strconv.FormatInt(s.Memory, 10))
	add(s.SharedMemory != 0 && !r.operatorSets("--ipc"), "--shm-size", strconv.FormatInt(s.SharedMemory, 10))
	// The default share is 1024.
	add(s.Background && r.Enforces(CPU), "--cpu-shares", "256")
	add(s.CPUs != 0, "--cpus", strconv.FormatFloat(min(s.CPUs, float64(runtime.NumCPU())), 'f', -1, 64)) // Docker rejects more CPUs than exist.
	return slices.Concat(r.argv, args, []string{Qualified(s.Image)}, s.Args)
}

// AsRootOfContainers returns a command prefix that runs a host program in the containers' user namespace, or nil if none is needed.
// Only rootless Podman needs one.
func (r *Runtime) AsRootOfContainers() []string {
	if r.engine.docker || !r.engine.rootless {
		return nil
	}
	return slices.Concat(r.argv, []string{"unshare"})
}

// callerInside returns this process's user as a container sees it. That is root with Podman and with rootless Docker.
func (r *Runtime) callerInside() string {
	if r.engine.docker && !r.engine.rootless {
		return fmt.Sprintf("%d:%d", os.Getuid(), os.Getgid())
	}
	return "0:0"
}

// operatorArgs returns extra arguments for the container runtime's `run` command: those that the
// operator has configured, and the one that selects the container's network.
func (r *Runtime) operatorArgs(s Spec) (args []string) {
	if s.Join == "" && !s.Isolated {
		if s.Network != "" && !r.operatorNamesNetwork() {
			args = []string{"--network", s.Network}
		}
		return append(args, r.runArgs...)
	}
	for i := 0; i < len(r.runArgs); i++ {
		flag, _, hasValue := strings.Cut(r.runArgs[i], "=")
		if !slices.Contains([]string{"--network", "--net", "--dns", "--dns-search", "--dns-option", "--add-host"}, flag) {
			args = append(args, r.runArgs[i])
		} else if !hasValue {
			i++
		}
	}
	if s.Isolated {
		return append(args, "--network", "none")
	}
	return append(args, "--network", "container:"+s.Join)
}

func (r *Runtime) operatorNamesNetwork() bool { return r.operatorSets("--network", "--net") }

// operatorSets reports whether the operator's options of the run command have one of these flags.
func (r *Runtime) operatorSets(flags ...string) bool {
	return slices.ContainsFunc(r.runArgs, func(arg string) bool {
		flag, _, _ := strings.Cut(arg, "=")
		return slices.Contains(flags, flag)
	})
}

// operatorSharesNetwork reports whether the operator's options put containers in the network of the
// host or of another container. Such containers cannot have network settings of their own.
func (r *Runtime) operatorSharesNetwork() bool {
	return r.operatorNamesNetwork() && slices.ContainsFunc(r.runArgs, func(arg string) bool {
		return arg == "host" || strings.HasSuffix(arg, "=host") || strings.Contains(arg, "container:")
	})
}
