// This file implements a job's session with the registry.

package registry

import (
	"context"
	"io"
	"sync"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
)

// User is the user name with which every job logs in to the registry.
const User = "forgeyard"

// Session holds one job's credential, blobs and manifests.
type Session struct {
	Address, Password string
	*manifestSet

	uploads  *uploadSet
	life     context.Context // done when the credential is revoked
	end      context.CancelFunc
	forget   func()
	requests sync.WaitGroup
}

func newSession(ctx context.Context, store Store, dir string) *Session {
	blobs := newBlobSet(ctx, store, dir)
	s := &Session{
		manifestSet: &manifestSet{dir: dir, blobs: blobs, manifests: map[digest.Digest]manifest{}, tags: map[string]v1.Descriptor{}},
		uploads:     &uploadSet{dir: dir, blobs: blobs, uploads: map[string]*upload{}},
	}
	s.life, s.end = context.WithCancel(ctx)
	return s
}

func (s *Session) handler(call string) func(request) error {
	switch call {
	case "HEAD blobs":
		return s.blobs.head
	case "GET blobs":
		return s.blobs.get
	case "POST blobs/uploads":
		return s.uploads.beginUpload
	case "GET blobs/uploads", "PATCH blobs/uploads", "PUT blobs/uploads", "DELETE blobs/uploads":
		return s.uploads.continueUpload
	case "HEAD manifests", "GET manifests":
		return s.getManifest
	case "PUT manifests":
		return s.putManifest
	}
	return nil
}

// WaitForStore makes each registry request wait, without a timeout, until the daemons have responded about its blob. Use it for a job that
// declares no image output. Such a job cannot upload the blob instead after a timeout, and would not notice if a background upload were refused.
func (s *Session) WaitForStore() { s.blobs.waitForStore.Store(true) }

// IgnoreSizes makes the session accept manifests whose layer sizes differ from the stored sizes. This happens when Podman has
// no layer to upload. Its manifest then lists uncompressed sizes, while the blob store may know only the compressed ones.
func (s *Session) IgnoreSizes() { s.blobs.ignoreSizes.Store(true) }

// Tee makes the session copy each uploaded blob to a new writer, which it gets by calling open. If
// open returns nil, that blob is not copied. The writer is closed only if the upload completes.
func (s *Session) Tee(open func() io.WriteCloser) {
	s.uploads.mu.Lock()
	defer s.uploads.mu.Unlock()
	s.uploads.tee = open
}

// Revoke invalidates the session's credential, and waits for requests in progress. It does not
// interrupt the storing of blobs that were already pushed.
func (s *Session) Revoke() {
	s.forget()
	s.end()
	s.requests.Wait()
}

// Blobs waits until the fleet has stored all blobs of an image, its own manifest included, and lists them.
func (s *Session) Blobs(ctx context.Context, image v1.Descriptor) ([]digest.Digest, error) {
	parts, err := s.parts(ctx, image)
	if err != nil {
		return nil, err
	}
	for _, d := range parts {
		if err := s.blobs.awaitStored(ctx, d); err != nil {
			return nil, err
		}
	}
	return parts, nil
}

// BrokenDownload returns the error of the last failed download, or nil. The client saw only a truncated body.
func (s *Session) BrokenDownload() error {
	s.blobs.mu.Lock()
	defer s.blobs.mu.Unlock()
	return s.blobs.brokenDownload
}

// Close revokes the credential, and abandons the blobs that are not stored yet.
func (s *Session) Close() {
	s.Revoke()
	s.blobs.close()
}
