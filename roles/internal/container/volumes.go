// This file names the temporary volumes that an image declares.
// Podman's client creates an anonymous volume before it records the container, and deletes the volume after the container.
// If the client is killed in between, the volume leaks, because nothing records its owner. Docker's engine does both itself, whatever happens to its client.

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

// NameVolumes adds a named volume to a complete Spec for each VOLUME of the image that would get an anonymous one from Podman.
// The caller must record the names before it runs the container, and pass them to RemoveVolumes afterwards.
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
