// This file obtains an image from the local container runtime, by having the runtime push it to a temporary registry on loopback.

package releasefiles

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	artifact "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/runner"
)

// contactTimeout is how long Docker or Podman may take to connect to the local registry. Without this
// timeout, an engine in another network namespace may keep trying for minutes.
const contactTimeout = 15 * time.Second

// pushObstacle returns the reason why pushing the image to the loopback registry is not worth trying, or nil.
func (image localImage) pushObstacle() error {
	engine := os.Getenv(map[Origin]string{Docker: "DOCKER_HOST", Podman: "CONTAINER_HOST"}[image.program])
	switch {
	case runtime.GOOS != "linux", engine != "" && !strings.HasPrefix(engine, "unix:"):
		return errors.New("the container engine runs on another machine")
	case image.program == Docker && len(image.RepoTags) == 0: // The image has no tag of its own, so removing our temporary tag would delete it.
		return errors.New("the image has no tag")
	}
	return nil
}

func (s *Shipment) push(ctx context.Context, image localImage, name, configDir string) error {
	if image.program == Podman {
		_, err := run(ctx, Podman, "push", "--quiet", "--tls-verify=false", "--remove-signatures",
			"--authfile", filepath.Join(configDir, "config.json"), image.ID, name)
		return err
	}
	if _, err := run(ctx, Docker, "--config", configDir, "tag", image.ID, name); err != nil {
		return err
	}
	_, err := run(ctx, Docker, "--config", configDir, "push", name)
	s.untagging.Go(func() { // Remove the temporary tag in the background while the upload continues. This works even if configDir has already been deleted.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), contactTimeout)
		defer cancel()
		_, _ = run(ctx, Docker, "--config", configDir, "rmi", "--no-prune", name) // If this fails, the next ship reuses the leftover tag.
	})
	return err
}

// receive returns the OCI layout of a pushed image. Layers that the fleet already has are listed without their content.
func (s *Shipment) receive(ctx context.Context, image localImage) ([]File, error) {
	if err := image.pushObstacle(); err != nil {
		return nil, err
	}
	s.To.Meter.expect(0)
	defer s.To.Meter.erase()
	defer s.To.endStreams()
	pushing, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	r := &receiver{life: ctx, to: s.To, image: image}
	r.silence = time.AfterFunc(contactTimeout, func() {
		cancel(errors.New("the container engine did not connect to this machine's loopback address in time"))
	})
	defer r.silence.Stop()
	top, err := runner.ReceiveImage(pushing, r, func(name, configDir string) error { return s.push(pushing, image, name, configDir) })
	s.received = r.opened
	if err != nil {
		if cause := context.Cause(pushing); cause != nil {
			return nil, cause
		}
		return nil, err
	}
	index, err := json.Marshal(v1.Index{Manifests: []v1.Descriptor{top}})
	return append(r.files, inMemory(v1.ImageIndexFile, index)), err
}

// receiver implements runner.ImageReceiver.
type receiver struct {
	life    context.Context // the context of the uploads
	to      *Uploader
	image   localImage
	silence *time.Timer

	mu     sync.Mutex
	files  []File
	opened []*os.File
}

func blobEntry(d artifact.Digest, size int64) model.File {
	return model.File{Name: v1.ImageBlobsDir + "/sha256/" + d.Hex(), Size: size, Digest: d, Mode: model.Regular}
}

// Claim reports whether the fleet already stores an image layer, so that Podman or Docker can skip pushing
// it. For Podman, Claim also matches the layer's uncompressed digest. That lets even a fresh CI runner, which
// does not know the compressed digest, skip the layer. Pack later makes the image refer to the stored layer.
func (r *receiver) Claim(_ context.Context, asked digest.Digest) (int64, bool, error) {
	r.silence.Stop()
	d, err := artifact.ParseDigest(asked.String())
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, layer := range r.to.Plan.Layers {
		if layer.Digest == d || r.image.program == Podman && layer.DiffID == d {
			r.files = append(r.files, File{File: blobEntry(d, layer.Size)})
			return layer.Size, true, err
		}
	}
	return 0, false, err
}

// Put accepts a pushed blob. It keeps the blob's file open, because the registry deletes the file after Put returns.
func (r *receiver) Put(_ context.Context, pushed digest.Digest, size int64, file string) error {
	d, err := artifact.ParseDigest(pushed.String())
	if err != nil {
		return err
	}
	opened, err := os.Open(file)
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.opened, r.files = append(r.opened, opened), append(r.files, File{File: blobEntry(d, size), content: opened})
	return nil
}

// ScratchDir returns a directory on disk for the pushed blobs, so that they do not fill a tmpfs.
func (r *receiver) ScratchDir() string { return scratchDir() }

// Get always returns ErrUnsupported, because an image push never downloads blobs.
func (r *receiver) Get(context.Context, digest.Digest, io.Writer) error { return errors.ErrUnsupported }

// Tee returns a writer that uploads a layer while the container runtime is still compressing it. It
// returns nil if the fleet may already have the layer. That is only a guess: the layer's digest is
// unknown until its last byte, and Docker on a fresh CI runner pushes even the layers that the fleet has.
func (r *receiver) Tee() io.WriteCloser {
	r.silence.Stop()
	if r.to.Client == nil || len(r.image.RootFS.Layers) == 0 {
		return nil
	}
	if _, baseKnown := r.to.layerWith(r.image.RootFS.Layers[0]); baseKnown && r.image.program == Docker {
		return nil
	}
	return r.to.stream(r.life)
}
