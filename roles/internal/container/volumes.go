// This file gives names to the temporary volumes that an image declares, because anonymous volumes can leak under Podman.
// Podman's client creates and deletes the volume and the container in separate steps. If it is killed between them, nothing
// records who owns the volume. Docker is not affected, because its engine completes both steps even if the client dies.

package container

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/internal/container/client"
)

// NameVolumes keeps Podman from creating anonymous volumes, by adding a named volume to s for each VOLUME that the image declares. The Spec must
// otherwise be complete. The caller must record the returned names before it runs the container, and pass them to RemoveVolumes afterwards.
func (r *Runtime) NameVolumes(s *Spec, declared map[string]struct{}) (names []string) {
	if r.engine.docker || s.HideVolumes || r.operatorSets("--image-volume", "--volumes-from") {
		return nil
	}
	for _, folder := range slices.Sorted(maps.Keys(declared)) {
		folder = path.Clean("/" + folder)
		mounted := slices.ContainsFunc(s.Mounts, func(m Mount) bool { return path.Clean(m.Target) == folder }) ||
			slices.ContainsFunc(r.runArgs, func(arg string) bool { return strings.Contains(arg, folder) })
		if mounted || strings.ContainsAny(folder, ":,") { // Skip a path with ":" or ",", which --volume cannot express.
			continue
		}
		name := fmt.Sprintf("%s-%d-tmp", s.Name, len(names))
		names, s.Mounts = append(names, name), append(s.Mounts, Mount{Source: name, Target: folder, Shared: true})
	}
	return names
}

// RemoveVolumes removes the volumes of a container that has ended. It succeeds if they do not exist.
func (r *Runtime) RemoveVolumes(ctx context.Context, names []string) error {
	for _, name := range names {
		_, err := r.call(ctx, client.Command{Argv: []string{"volume", "rm", "--force", name}})
		if err != nil && !strings.Contains(err.Error(), "no such volume") {
			return err
		}
	}
	return nil
}
