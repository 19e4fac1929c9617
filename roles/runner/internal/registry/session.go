// One job's view of the registry: its blobs and its tags.

package registry

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
)

// Store is the fleet's blobs as one job may use them.
type Store interface {
	// Claim reports whether the job may use a blob that it has not sent. The blob then stays while the job runs.
	Claim(ctx context.Context, d digest.Digest) (size int64, present bool, err error)
	// Put stores a file whose digest has been verified.
	Put(ctx context.Context, d digest.Digest, size int64, file string) error
	// Get writes a blob that has been claimed or put to a file, and verifies it.
	Get(ctx context.Context, d digest.Digest, file string) error
}

// Session is one job's use of the registry.
type Session struct {
	Address, Password string

	store    Store
	dir      string
	life     context.Context
	end      context.CancelFunc
	forget   func()
	requests sync.WaitGroup

	mu        sync.Mutex
	sizes     map[digest.Digest]int64 // of the blobs that have been claimed or put
	manifests map[digest.Digest]manifest
	tags      map[string]v1.Descriptor
	uploads   map[string]*upload
}

func newSession(ctx context.Context, store Store, dir string) *Session {
	s := &Session{
		store: store, dir: dir,
		sizes: map[digest.Digest]int64{}, manifests: map[digest.Digest]manifest{}, tags: map[string]v1.Descriptor{}, uploads: map[string]*upload{},
	}
	s.life, s.end = context.WithCancel(ctx)
	return s
}

// Close ends the credential, and returns when no request is being served. Tagged and Blobs still work afterwards.
func (s *Session) Close() {
	s.forget()
	s.end()
	s.requests.Wait()
}

// Tag lets the job pull an image under a tag.
func (s *Session) Tag(tag string, image v1.Descriptor) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tags[tag] = image
}

// Tagged returns the manifest or the index that a tag names.
func (s *Session) Tagged(tag string) (v1.Descriptor, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	image, ok := s.tags[tag]
	return image, ok
}

func parseDigest(text string) (digest.Digest, error) {
	d, err := digest.Parse(text)
	if err != nil || d.Algorithm() != digest.SHA256 {
		return "", &refusal{http.StatusBadRequest, "DIGEST_INVALID", fmt.Sprintf("%.100q is not a digest like sha256:…", text)}
	}
	return d, nil
}

// find returns the size of a blob that the job may use.
func (s *Session) find(ctx context.Context, d digest.Digest) (size int64, present bool, err error) {
	s.mu.Lock()
	size, present = s.sizes[d]
	s.mu.Unlock()
	if !present {
		if size, present, err = s.store.Claim(ctx, d); present && err == nil {
			s.note(d, size)
		}
	}
	return size, present, err
}

func (s *Session) note(d digest.Digest, size int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sizes[d] = size
}

// put stores a verified file, unless the job may use that blob already.
func (s *Session) put(ctx context.Context, d digest.Digest, size int64, file string) error {
	_, present, err := s.find(ctx, d)
	if err == nil && !present {
		if err = s.store.Put(ctx, d, size, file); err == nil {
			s.note(d, size)
		}
	}
	return err
}

// open returns a blob that find has found, as a file without a name.
func (s *Session) open(ctx context.Context, d digest.Digest) (*os.File, error) {
	f, err := os.CreateTemp(s.dir, "blob")
	if err != nil {
		return nil, err
	}
	defer os.Remove(f.Name())
	if err := s.store.Get(ctx, d, f.Name()); err != nil {
		_ = f.Close() // nothing was written through it
		return nil, err
	}
	return f, nil
}

func (s *Session) getBlob(r request) error {
	d, err := parseDigest(r.reference)
	if err != nil {
		return err
	}
	size, present, err := s.find(r.Context(), d)
	if err != nil {
		return err
	} else if !present {
		return &refusal{http.StatusNotFound, "BLOB_UNKNOWN", "no image that this job may use has the blob " + d.String()}
	}
	r.w.Header().Set("Docker-Content-Digest", d.String())
	r.w.Header().Set("Content-Type", "application/octet-stream")
	if r.Method == http.MethodHead {
		r.w.Header().Set("Content-Length", strconv.FormatInt(size, 10))
		return nil
	}
	f, err := s.open(r.Context(), d)
	if err != nil {
		return err
	}
	defer f.Close()
	http.ServeContent(r.w, r.Request, "", time.Time{}, f)
	return nil
}
