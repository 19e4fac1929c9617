// This file loads, pulls, names and removes images.

package container

import (
	"context"
	"encoding/json"
	"io"
	"net"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/forgeyard/forgeyard/roles/internal/container/client"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// Image is the result of `image inspect` in Podman and in Docker. Keepers store it as JSON.
// Records from before 0.5.0 have only Entrypoint, Cmd and Env in Config, and no Architecture, Size or RootFS. Load may omit the size and the digests.
type Image struct {
	ID                    string
	Digest                string // Only Podman reports a digest.
	RepoTags, RepoDigests []string
	Architecture          string
	Size                  int64
	Config                v1.ImageConfig
	RootFS                struct{ Layers []digest.Digest } // the digests of the uncompressed layers
}

// Inspect describes an image that the container runtime has stored locally.
func (r *Runtime) Inspect(ctx context.Context, name string) (Image, error) {
	found, err := r.inspectAll(ctx, []string{name})
	if err != nil {
		return Image{}, err
	}
	if len(found) == 0 {
		return Image{}, os.ErrNotExist
	}
	return found[0], nil
}

func (r *Runtime) inspectAll(ctx context.Context, names []string) (found []Image, err error) {
	if len(names) == 0 {
		return nil, nil
	}
	text, err := r.ask(ctx, append([]string{"image", "inspect"}, names...)...)
	if err == nil {
		err = json.Unmarshal([]byte(text), &found)
	}
	return found, err
}

// LockNames takes a machine-wide lock for changing container image tags, because the runtime can lose one of two concurrent changes. The lock
// is held by binding an abstract Unix socket. Any process could bind that socket, so after a timeout LockNames returns without the lock.
func LockNames(ctx context.Context) (unlock func()) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	for {
		if lock, err := net.Listen("unix", "@forgeyard-image-names"); err == nil {
			return func() { _ = lock.Close() }
		}
		if backoff.Sleep(ctx, 20*time.Millisecond) != nil {
			return func() {}
		}
	}
}

// Tag gives an image a further name. The caller holds LockNames.
func (r *Runtime) Tag(ctx context.Context, id, name string) error {
	_, err := r.ask(ctx, "tag", id, name)
	return err
}

// RemoveImage removes one name of an image, and the image itself if that was its last name. It fails if a container uses the image. The caller holds LockNames.
func (r *Runtime) RemoveImage(ctx context.Context, name string) error {
	_, err := r.call(ctx, client.Command{Argv: []string{"rmi", name}})
	return err
}

// Load imports the image for this machine's architecture from an OCI layout, under a name like localhost/NAME. Podman
// skips all layers that it already has. Docker skips only the layers of the previously loaded images listed in "earlier".
// Podman sometimes fails to name the image, so the caller must tag it if the name is missing from the result's RepoTags.
func (r *Runtime) Load(ctx context.Context, layout, name string, earlier []Image) (Image, error) {
	if r.engine.docker {
		// Fall back to loading all layers.
		// Omitting shared layers fails if the earlier images have been removed, and containerd's image store always needs all layers.
		if len(earlier) == 0 || r.engine.containerdStore || r.loadArchive(ctx, layout, name, earlier) != nil {
			if err := r.loadArchive(ctx, layout, name, nil); err != nil {
				return Image{}, err
			}
		}
		// Compute the image's id from its OCI layout. This does not work with containerd's image store, which
		// identifies an image by its manifest's digest instead.
		if image, err := describeLayout(os.DirFS(layout)); err == nil && !r.engine.containerdStore {
			image.RepoTags = []string{name + ":latest"}
			return image, nil
		}
		return r.Inspect(ctx, name)
	}
	// Podman derives an image's name from the path of its OCI layout, and fails if the path is not a valid
	// image name. So load the layout through a temporary path that is.
	dir, err := os.MkdirTemp("", "forgeyard-image")
	if err != nil {
		return Image{}, err
	}
	defer os.RemoveAll(dir)
	if err := os.Symlink(layout, filepath.Join(dir, path.Base(name))); err != nil {
		return Image{}, err
	}
	alone := r.loads.running.Add(1) == 1
	defer r.loads.running.Add(-1)
	id, err := r.call(ctx, client.Command{Argv: []string{"pull", "--quiet", "oci:" + path.Base(name)}, Dir: dir})
	if err != nil {
		return Image{}, err
	}
	image, err := describeLayout(os.DirFS(layout))
	// Check again that no other load is running. If two loads tag the same image concurrently, one tag can be lost.
	alone = alone && r.loads.running.Load() == 1
	if err == nil && image.ID == "sha256:"+id && alone && r.loads.named.Load() {
		image.ID, image.RepoTags = id, []string{name + ":latest"}
		return image, nil
	}
	image, err = r.Inspect(ctx, id)
	r.loads.named.Store(slices.Contains(image.RepoTags, name+":latest"))
	return image, err
}

// loads tracks the image loads in progress, so that Load knows when it can skip asking Podman for an image's names.
type loads struct {
	running atomic.Int32
	named   atomic.Bool // whether the last inspected image was named as in its OCI layout
}

func (r *Runtime) loadArchive(ctx context.Context, layout, name string, earlier []Image) error {
	archive, w := io.Pipe()
	defer archive.Close()
	go func() { w.CloseWithError(writeDockerArchive(w, layout, name+":latest", earlier)) }() // This goroutine exits when the archive's reader is closed.
	_, err := r.call(ctx, client.Command{Argv: []string{"load", "--quiet"}, Input: archive})
	return err
}

// Pull fetches an image by its digest, or by its name if the digest is empty, and returns the digest.
func (r *Runtime) Pull(ctx context.Context, name, digest string) (Image, string, error) {
	if _, named, ok := strings.Cut(name, "@"); ok {
		digest = named
	}
	if digest == "" {
		return r.pullTag(ctx, Qualified(name))
	}
	name = Qualified(repository(name) + "@" + digest)
	if image, err := r.Inspect(ctx, name); err == nil {
		return image, digest, nil
	}
	if _, err := r.call(ctx, client.Command{Argv: []string{"pull", "--quiet", name}}); err != nil {
		return Image{}, "", err
	}
	image, err := r.Inspect(ctx, name)
	return image, digest, err
}

// Configuration returns the configuration of an image, and pulls the image if the store lacks it.
func (r *Runtime) Configuration(ctx context.Context, name string) (v1.ImageConfig, error) {
	image, err := r.Inspect(ctx, Qualified(name))
	if err != nil {
		if _, err = r.call(ctx, client.Command{Argv: []string{"pull", "--quiet", Qualified(name)}}); err == nil {
			image, err = r.Inspect(ctx, Qualified(name))
		}
	}
	return image.Config, err
}

// repository returns an image's name without its tag and digest. Like Docker, it omits the prefixes docker.io/ and library/.
func repository(name string) string {
	name, _, _ = strings.Cut(name, "@")
	if i := strings.LastIndexByte(name, ':'); i > strings.LastIndexByte(name, '/') {
		name = name[:i]
	}
	return strings.TrimPrefix(strings.TrimPrefix(name, "docker.io/"), "library/")
}

var imageID = lazyregexp.New(`^(sha256:)?[0-9a-f]{64}$`)

// Qualified prefixes an image name that has no registry with docker.io, because Debian's Podman has no default registry.
func Qualified(image string) string {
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

// Entrypoint returns an image's ENTRYPOINT. It treats [""] as none, because that is how a Dockerfile clears the ENTRYPOINT of its base image.
func Entrypoint(image v1.ImageConfig) []string {
	if slices.Equal(image.Entrypoint, []string{""}) {
		return nil
	}
	return image.Entrypoint
}
