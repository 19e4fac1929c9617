// This file chooses between Podman and Docker for a host whose operator has not specified a container runtime. A host sticks to
// the runtime that it used before. Switching would lose its images, and the files in its volumes would have the wrong owners.

package machine

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/forgeyard/forgeyard/roles/internal/container"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// runtimeFile, in the keeper's folder, names the runtime of the latest container.
const runtimeFile = "container-runtime"

// hasRunAny reports whether a container has ever run on this host.
func (c *containers) hasRunAny() bool {
	_, err := os.Stat(c.folder())
	return err == nil
}

// usedRuntime returns the name of the container runtime that is saved in runtimeFile, or "" if that file is missing or invalid.
func (c *containers) usedRuntime() string {
	text, _ := os.ReadFile(filepath.Join(c.dir, runtimeFile))
	if name := strings.TrimSpace(string(text)); name == container.Podman || name == container.Docker {
		return name
	}
	return ""
}

func (c *containers) recordRuntime(r *container.Runtime) error {
	name := container.Podman
	if r.Docker() {
		name = container.Docker
	}
	if c.usedRuntime() == name {
		return nil
	}
	return atomicfile.Write(filepath.Join(c.dir, runtimeFile), []byte(name+"\n"), 0o644)
}

func (c *containers) defaultRuntime() (string, error) {
	hasOwnImages := func(program string) (bool, error) {
		if !c.hasRunAny() {
			return false, nil
		}
		r, err := container.Open(context.Background(), []string{program}, nil)
		if err != nil {
			return false, err
		}
		return r.HasImages(context.Background(), ownImages)
	}
	return chooseRuntime(c.usedRuntime(), container.Installed, hasOwnImages)
}

// chooseRuntime chooses between Podman and Docker. It prefers Podman if nothing else decides, because Podman isolates environments from each other. Keepers up
// to 0.9.0 recorded no runtime, so the runtime that has their images is chosen. If that cannot be determined, it fails instead of guessing, because the choice
// is recorded permanently.
func chooseRuntime(used string, installed func(program string) bool, hasOwnImages func(program string) (bool, error)) (string, error) {
	switch {
	case used != "":
		return used, nil
	case !installed(container.Docker):
		return container.Podman, nil
	case !installed(container.Podman):
		return container.Docker, nil
	}
	inPodman, podmanErr := hasOwnImages(container.Podman)
	if inPodman {
		return container.Podman, nil
	}
	switch inDocker, err := hasOwnImages(container.Docker); {
	case err != nil:
		return "", fmt.Errorf("cannot choose a container runtime: this host may have used Docker before, but Docker does not answer: %w; "+
			"start Docker, or name the runtime with the keeper's --container-runtime", err)
	case inDocker && podmanErr != nil: // The host may have switched from one runtime to the other.
		return "", fmt.Errorf("cannot choose a container runtime: this host may have used Podman before, but Podman does not answer: %w; "+
			"repair Podman, or name the runtime with the keeper's --container-runtime", podmanErr)
	case inDocker:
		return container.Docker, nil
	}
	return container.Podman, nil
}
