// This file contains the flags that let an agent run jobs in containers.

package agent

import (
	"cmp"
	"context"
	"errors"
	"os"
	"os/user"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/roles/runner"
)

// These environment variables can replace the flags. They also apply to the agents that `dev` and `standalone` start.
const (
	runtimeEnv = "FORGEYARD_CONTAINER_RUNTIME"
	argsEnv    = "FORGEYARD_CONTAINER_ARGS"
)

type containerFlags struct {
	runtime, args, defaultImage string
	only                        bool
}

func (c *containerFlags) declare(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&c.runtime, "container-runtime", "", "`command` that runs jobs with an image: podman or docker, and its global options (or $"+runtimeEnv+")")
	f.StringVar(&c.args, "container-args", "", "further `options` of the runtime's run command, separated by spaces (or $"+argsEnv+")")
	f.BoolVar(&c.only, "containers-only", false, "run no job outside a container; needs --default-image, and uses podman unless --container-runtime is given")
	f.StringVar(&c.defaultImage, "default-image", "", "with --containers-only, the `image` for jobs that do not specify one")
}

// apply configures containers for the agent. It checks that the container runtime responds, so that the agent never accepts jobs that it cannot run.
func (c *containerFlags) apply(ctx context.Context, cfg *runner.AgentConfig, p runner.Process) (err error) {
	runtime := strings.Fields(cmp.Or(c.runtime, os.Getenv(runtimeEnv)))
	cfg.DockerAccess = inDockerGroup()
	switch {
	case c.only && c.defaultImage == "":
		return errors.New("--containers-only needs --default-image IMAGE for jobs that do not specify an image")
	case !c.only && c.defaultImage != "":
		return errors.New("--default-image puts every job in a container: add --containers-only")
	case len(runtime) == 0 && c.only:
		runtime = []string{"podman"}
	case len(runtime) == 0 && c.args != "":
		return errors.New("--container-args needs --container-runtime podman or docker")
	case len(runtime) == 0:
		return nil
	}
	cfg.DefaultImage = c.defaultImage
	if cfg.Containers, err = runner.NewContainers(ctx, p, runtime, strings.Fields(cmp.Or(c.args, os.Getenv(argsEnv)))); err != nil {
		return err
	}
	cfg.DockerAccess = cfg.DockerAccess || cfg.Containers.UsesRootDocker()
	for _, warning := range cfg.Containers.Warnings() {
		cfg.Logger.Warn(warning)
	}
	return nil
}

// inDockerGroup reports whether this process may use Docker's socket through its group. If so, its jobs can use that socket too.
func inDockerGroup() bool {
	docker, err := user.LookupGroup("docker")
	if err != nil {
		return false // The group docker does not exist, so Docker is probably not installed.
	}
	groups, _ := os.Getgroups() // The error is ignored, because Getgroups does not fail on Linux.
	return slices.ContainsFunc(groups, func(id int) bool { return strconv.Itoa(id) == docker.Gid })
}
