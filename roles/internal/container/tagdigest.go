// This file finds the digest that a registry's tag has, which for an image of several platforms is that of their index.
// An image may have more digests than that: its own variant's, and those of earlier indexes with the same variant.

package container

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/forgeyard/forgeyard/roles/internal/container/client"
	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// digestLine matches the line in which Docker's pull names the digest that it has resolved.
var digestLine = lazyregexp.New(`(?m)^Digest: (sha256:[0-9a-f]{64})$`)

// pullTag fetches an image by its qualified tag, and returns the digest by which a host of any platform can pull it.
func (r *Runtime) pullTag(ctx context.Context, name string) (Image, string, error) {
	pull := []string{"pull", "--quiet", name}
	if r.engine.docker {
		pull = []string{"pull", name}
	}
	said, err := r.call(ctx, client.Command{Argv: pull})
	if err != nil {
		return Image{}, "", err
	}
	image, err := r.Inspect(ctx, name)
	if err != nil {
		return image, "", err
	}
	if match := digestLine().FindStringSubmatch(said); match != nil {
		return image, match[1], nil
	}
	digests := digestsIn(image, name)
	if len(digests) == 0 {
		return image, "", fmt.Errorf("the container runtime reports no digest for the image %s", name)
	}
	// Podman 5 reports the digest of the variant as the image's, and Podman 4 that of the first index that had it.
	var index, own string
	if len(digests) > 1 && !r.engine.docker {
		index = r.indexOf(ctx, name, digests)
	}
	if slices.Contains(digests, image.Digest) {
		own = image.Digest
	}
	return image, cmp.Or(index, own, digests[0]), ctx.Err()
}

// digestsIn returns the digests that an image has in the repository of a name.
func digestsIn(image Image, name string) (digests []string) {
	for _, pinned := range image.RepoDigests {
		if _, digest, _ := strings.Cut(pinned, "@"); repository(pinned) == repository(name) {
			digests = append(digests, digest)
		}
	}
	return digests
}

// indexOf returns the one of the digests that belongs to the index which a tag has in its registry. It returns "" if
// the tag has no index. It cannot tell that from a registry that has stopped answering since the pull.
func (r *Runtime) indexOf(ctx context.Context, name string, digests []string) string {
	current, err := r.ask(ctx, "manifest", "inspect", name)
	var index v1.Index
	if err != nil || json.Unmarshal([]byte(current), &index) != nil || len(index.Manifests) == 0 {
		return ""
	}
	candidates := slices.DeleteFunc(slices.Clone(digests), func(digest string) bool {
		return slices.ContainsFunc(index.Manifests, func(m v1.Descriptor) bool { return m.Digest.String() == digest })
	})
	if len(candidates) == 1 {
		return candidates[0]
	}
	for _, digest := range candidates {
		pinned := Qualified(repository(name)) + "@" + digest
		if listed, err := r.ask(ctx, "manifest", "inspect", pinned); err == nil && listed == current {
			return digest
		}
	}
	return ""
}
