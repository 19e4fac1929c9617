// This file exposes the agent's loopback registry, so that a program can receive an image from the local container
// runtime.

package runner

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/forgeyard/forgeyard/roles/runner/internal/registry"
)

// ImageReceiver takes the blobs of a pushed image. Its methods are called concurrently.
type ImageReceiver interface {
	registry.Store
	// Tee returns a writer that receives a copy of one blob during its upload, or nil. The writer is closed only if the upload completes.
	Tee() io.WriteCloser
}

// ReceiveImage starts a temporary image registry, and calls push to fill it. It returns the descriptor of the
// pushed manifest or index. The callback gets the image name to push to, and a folder with a Docker config.json
// that holds the credential. The sizes in the pushed manifest are not verified, so the caller must write its own
// manifest. Blobs are buffered in the system's temporary directory, or in to.ScratchDir() if that method exists.
func ReceiveImage(ctx context.Context, to ImageReceiver, push func(name, configDir string) error) (image v1.Descriptor, err error) {
	// The name is constant, because Docker caches which layers it has pushed by registry address and repository.
	const repository, tag = "forgeyard/ship", "latest"
	parent := ""
	if chooser, ok := to.(interface{ ScratchDir() string }); ok {
		parent = chooser.ScratchDir()
	}
	dir, err := os.MkdirTemp(parent, "forgeyard-push")
	if err != nil {
		return image, err
	}
	defer os.RemoveAll(dir)
	server := registry.NewServer(repository, slog.New(slog.DiscardHandler))
	defer server.Close()
	session, err := server.Open(ctx, to, dir)
	if err != nil {
		return image, err
	}
	defer session.Close()
	session.Tee(to.Tee)
	session.IgnoreSizes()
	if err := session.Configure(dir); err != nil {
		return image, err
	}
	if err := push(session.Address+"/"+repository+":"+tag, filepath.Join(dir, ".docker")); err != nil {
		return image, err
	}
	image, pushed := session.Tagged(tag)
	if !pushed {
		return image, errors.New("the push finished without sending an image")
	}
	_, err = session.Blobs(ctx, image)
	return image, err
}
