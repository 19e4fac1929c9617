// This file builds a container's user, command, folders and limits, in pure functions.

package machine

import (
	"cmp"
	"errors"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sys/unix"

	"github.com/forgeyard/forgeyard/roles/internal/container"
	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const insideData = "/forgeyard/data"

// addUser configures a container to run with the environment's Unix group, and in the environment's user namespace if it has one.
func addUser(spec *container.Spec, user account, rootless bool) {
	spec.Groups = []int{user.group()}
	if user.subordinate != 0 {
		spec.Namespace = &container.UserNamespace{First: user.subordinate, Size: namespaceSize}
	}
	if rootless || spec.Namespace != nil { // Inside a user namespace, the group that may access the environment's folders has the id 0.
		spec.Groups[0] = 0
	}
}

// addCommand configures the container to run c. It returns the instructions for Forgeyard's launcher, which starts c inside the container.
func addCommand(spec *container.Spec, c process.Command, image v1.ImageConfig) (supervisor.Contained, error) {
	inside := supervisor.Contained{Argv: c.Argv, SignalMain: c.Service.Signal == model.SignalMain}
	if len(c.Argv) == 0 {
		inside.Argv = slices.Concat(container.Entrypoint(image), c.Args)
		if len(c.Args) == 0 {
			inside.Argv = append(inside.Argv, image.Cmd...)
		}
		inside.StopSignal = parseSignal(image.StopSignal)
	}
	inside.Replace = c.Purpose == process.Run && c.Service.Init != nil && !*c.Service.Init
	if len(inside.Argv) == 0 {
		return inside, errors.New("the image has neither ENTRYPOINT nor CMD; add run to service.yaml")
	}
	if h := c.Service.Health; c.Purpose == process.Run && h.Command != nil {
		const byDefault = 30 * time.Second // Docker has the same defaults.
		inside.Health = &supervisor.HealthCommand{
			Argv: *h.Command, Interval: cmp.Or(time.Duration(h.Interval), byDefault), Timeout: cmp.Or(time.Duration(h.Timeout), byDefault),
		}
	}
	env := maps.Clone(c.Env)
	env["FORGEYARD_DATA"] = insideData
	if c.ImagePort != 0 {
		env["PORT"] = strconv.Itoa(c.ImagePort)
	}
	for _, name := range slices.Sorted(maps.Keys(env)) {
		inside.Env = append(inside.Env, name+"="+env[name])
	}
	spec.Mounts = append(spec.Mounts, container.Mount{Source: c.Folder.Data(), Target: insideData, Shared: true})
	for _, name := range slices.Sorted(maps.Keys(c.Service.Volumes)) {
		spec.Mounts = append(spec.Mounts, container.Mount{Source: c.Folder.Volumes(name), Target: path.Clean(c.Service.Volumes[name]), Shared: true})
		inside.Volumes = append(inside.Volumes, path.Clean(c.Service.Volumes[name]))
	}
	spec.Hostname, spec.SharedMemory = hostname(c), c.Service.ShmSize.Bytes()
	if c.Publish != 0 {
		spec.Publish = []container.Port{{Outside: c.Publish, Inside: cmp.Or(c.ImagePort, c.Publish)}}
	}
	spec.Memory, spec.CPUs = c.Limits.Memory.Bytes(), c.Limits.CPUs.Count()
	spec.Hosts, inside.Confined = c.Hosts, c.Offline
	if c.Purpose == process.Run {
		inside.Unkept = c.Service.UnkeptData(image.Volumes)
	}
	spec.Isolated = c.Isolated || c.Folder.IsScratch()
	spec.Background = c.Folder.IsScratch() || c.Yields
	inside.Background = spec.Background
	spec.Interactive, spec.Terminal = c.Attached != nil, c.Attached != nil && c.Attached.Terminal != nil
	return inside, nil
}

var notInHostname = regexp.MustCompile(`[^a-z0-9]+`)

// hostname returns a container's host name, or "" to let the runtime choose one. Servers such as RabbitMQ store their files under
// that name. So for a service with volumes, the name stays the same across revisions, and when the volumes move to another host.
func hostname(c process.Command) string {
	if c.Service.Hostname != "" || len(c.Service.Volumes) == 0 {
		return c.Service.Hostname
	}
	name := c.Folder.Environment()
	// Give each worker its own host name, because workers often use that as their identity.
	if c.Purpose == process.Run && c.Name != "" && c.Name != model.Web && !c.Folder.IsScratch() {
		name += "-" + c.Name
	}
	const maxLabel = 63
	name = notInHostname.ReplaceAllString(strings.ToLower(name), "-")
	return strings.Trim(name[max(0, len(name)-maxLabel):], "-")
}

// parseSignal reads a STOPSIGNAL, such as SIGQUIT, quit, 3 or SIGRTMIN+3. It returns 0 for one that it does not know.
func parseSignal(name string) syscall.Signal {
	const firstRealTime, lastRealTime = 34, 64 // These are the numbers of SIGRTMIN and SIGRTMAX in the C libraries.
	name = strings.TrimPrefix(strings.ToUpper(name), "SIG")
	offset, realTime := strings.CutPrefix(name, "RTMIN+")
	number, err := strconv.Atoi(offset)
	if realTime {
		number += firstRealTime
	}
	if err != nil || number < 0 || number > lastRealTime {
		return unix.SignalNum("SIG" + name)
	}
	return syscall.Signal(number)
}

// imageCopy describes a folder that a container must copy from its image to the host.
type imageCopy struct {
	supervisor.ContainedCopy
	to string
}

func (c imageCopy) addTo(spec *container.Spec) supervisor.Contained {
	spec.Mounts = append(spec.Mounts, container.Mount{Source: c.to, Target: supervisor.CopyTarget, Shared: true})
	// Copy public files as the keeper's user, so that the keeper can delete them when it removes the revision.
	spec.AsCaller, spec.AsRoot = c.Public, !c.Public
	c.Group = spec.Groups[0]
	return supervisor.Contained{Copy: &c.ContainedCopy}
}
