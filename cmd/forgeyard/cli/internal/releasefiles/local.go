// This file finds an image in the store of Podman or Docker, and reads it from there.

package releasefiles

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"sync"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	artifact "github.com/forgeyard/forgeyard/roles/artifact/model"
)

// localImage holds the output of `image inspect`. Later commands refer to the image by its ID, because its tag may be moved to another image meanwhile.
type localImage struct {
	ID       string
	RepoTags []string
	RootFS   struct{ Layers []artifact.Digest }

	program Origin
}

// run returns the output of Podman or Docker.
func run(ctx context.Context, program Origin, args ...string) ([]byte, error) {
	out, err := exec.CommandContext(ctx, string(program), args...).Output()
	switch failed := (*exec.ExitError)(nil); {
	case errors.As(err, &failed):
		err = fmt.Errorf("%s says: %s", program, lastLine(failed.Error()+"\n"+string(failed.Stderr)))
	case errors.Is(err, exec.ErrNotFound):
		err = fmt.Errorf("%s is not installed", program)
	}
	return out, err
}

func lastLine(text string) string {
	text = strings.TrimSpace(text)
	return text[strings.LastIndexByte(text, '\n')+1:]
}

func inspect(ctx context.Context, program Origin, name string) (localImage, error) {
	out, err := run(ctx, program, "image", "inspect", "--", name)
	if err != nil {
		return localImage{}, err
	}
	var found []localImage
	if json.Unmarshal(out, &found) != nil || len(found) != 1 || found[0].ID == "" {
		return localImage{}, fmt.Errorf("%s did not describe exactly one image", program)
	}
	found[0].ID, found[0].program = strings.TrimPrefix(found[0].ID, "sha256:"), program
	return found[0], nil
}

// findLocal looks for an image in the stores of the given container runtimes, and returns it from the one runtime that has it.
func findLocal(ctx context.Context, name string, programs []Origin) (image localImage, err error) {
	found, failures := make([]localImage, len(programs)), make([]error, len(programs))
	var asking sync.WaitGroup
	for i, program := range programs {
		asking.Go(func() { found[i], failures[i] = inspect(ctx, program, name) })
	}
	asking.Wait()
	var refusals []string
	for i, other := range found {
		switch {
		case failures[i] != nil:
			refusals = append(refusals, failures[i].Error())
		case image.ID == "":
			image = other
		case image.ID != other.ID:
			return image, fmt.Errorf("%s and %s have different images named %s; choose one with --from", image.program, other.program, name)
		}
	}
	if image.ID == "" {
		return image, fmt.Errorf("%s is neither a file nor a local image: %s", name, strings.Join(refusals, "; "))
	}
	return image, nil
}

// pull pulls an image from a registry with the user's credentials, and returns which of Docker and Podman
// succeeded. They keep separate credentials, so pull tries each in turn unless the user has chosen one.
func pull(ctx context.Context, name, platform string, chosen Origin) (Origin, error) {
	args := []string{"pull", "--quiet"}
	if platform != "" {
		args = append(args, "--platform", platform)
	}
	args = append(args, "--", name)
	var refusals []string
	for _, program := range []Origin{Docker, Podman} {
		if chosen != "" && chosen != program {
			continue
		}
		_, err := run(ctx, program, args...)
		if err == nil {
			return program, nil
		}
		refusals = append(refusals, err.Error())
	}
	return "", shell.Usagef("check the name, and log in on this machine with docker login or podman login",
		"%s cannot be pulled: %s", name, strings.Join(refusals, "; "))
}

// readLocal reads an image from Podman or Docker. It first has the runtime push to a local registry, which skips the
// layers that the fleet already has. If that fails, it has the runtime save the image as an archive.
func (s *Shipment) readLocal(ctx context.Context, out Output, name string, programs ...Origin) ([]File, error) {
	image, err := findLocal(ctx, name, programs)
	if err != nil {
		return nil, err
	}
	files, err := s.receive(ctx, image)
	if err == nil || ctx.Err() != nil {
		s.pushedBy = image.program
		return files, err
	}
	if !out.Quiet {
		out.Note("reading the whole image with %s save, because pushing the image directly to Forgeyard failed: %v",
			image.program, err)
	}
	return s.spool.save(ctx, image)
}

func (s *spool) save(ctx context.Context, image localImage) ([]File, error) {
	var stderr strings.Builder
	save := exec.CommandContext(ctx, string(image.program), "save", image.ID)
	save.Stderr = &stderr
	archive, err := save.StdoutPipe()
	if err == nil {
		err = save.Start()
	}
	if err != nil {
		return nil, err
	}
	files, err := s.expand(archive)
	// Drain the rest of the output, which is padding or follows an error. Wait reports whether the program has failed.
	_, _ = io.Copy(io.Discard, archive)
	if failed := save.Wait(); failed != nil {
		return nil, fmt.Errorf("%s save: %w: %s", image.program, failed, lastLine(stderr.String()))
	}
	return files, err
}
