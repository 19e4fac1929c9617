// This file tracks the blobs that one job may use. A pushed blob is usable at once, and is stored in the background.

package registry

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
)

const (
	// maxStoring limits the blobs of one job that are sent at once, so that other jobs get transfer streams too.
	maxStoring = 4
	// maxBacklog limits the bytes of pushed image data that wait on the agent's disk for upload to the
	// daemons. Above it, the job's pushes are slowed. The waiting data counts towards the job's disk limit.
	maxBacklog = 1 << 30
)

// Store gives one job access to the fleet's blobs.
type Store interface {
	// Claim reports whether a blob is already stored and the job may use it without uploading it. If so, the blob is protected from deletion while the job
	// runs.
	Claim(ctx context.Context, d digest.Digest) (size int64, present bool, err error)
	// Put stores a file whose digest has been verified.
	Put(ctx context.Context, d digest.Digest, size int64, file string) error
	// Get streams a blob to w, and verifies its digest at the end. The blob must have been passed to Claim or Put.
	Get(ctx context.Context, d digest.Digest, w io.Writer) error
}

// blob is a blob that the job may use. Either the job pushed it, or it was already stored.
type blob struct {
	size int64
	file string        // the file with a pushed blob's bytes; it exists until the channel done is closed
	done chan struct{} // closed when storing has finished; nil if the blob was already stored and needed no upload
	err  error         // why storing failed; guarded by the set's mutex
}

type blobSet struct {
	store        Store
	dir          string
	life         context.Context // the context of the background uploads
	cancel       context.CancelFunc
	storing      sync.WaitGroup
	turns        chan struct{}
	waitForStore atomic.Bool // if set, requests wait without a timeout until a blob is stored
	ignoreSizes  atomic.Bool // accept manifests whose blob sizes differ from the store's

	mu             sync.Mutex
	known          map[digest.Digest]*blob
	backlog        int64 // the bytes on disk that wait to be uploaded
	brokenDownload error
}

func newBlobSet(ctx context.Context, store Store, dir string) *blobSet {
	s := &blobSet{store: store, dir: dir, turns: make(chan struct{}, maxStoring), known: map[digest.Digest]*blob{}}
	s.life, s.cancel = context.WithCancel(ctx)
	return s
}

// close abandons the blobs that are not stored yet.
func (s *blobSet) close() {
	s.cancel()
	s.storing.Wait()
}

// lookup returns a copy of what is known of a blob.
func (s *blobSet) lookup(d digest.Digest) (blob, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if b := s.known[d]; b != nil {
		return *b, true
	}
	return blob{}, false
}

// find reports whether a blob is available to the job, and returns its size. If the job pushed the
// blob but storing it failed, find returns that error.
func (s *blobSet) find(ctx context.Context, d digest.Digest) (size int64, present bool, err error) {
	if b, ok := s.lookup(d); ok {
		return b.size, b.err == nil, b.err
	}
	size, present, err = s.store.Claim(ctx, d)
	if err != nil || !present {
		return 0, false, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.known[d] = cmp.Or(s.known[d], &blob{size: size})
	return size, true, nil
}

// limitWait returns a context that expires before a pushing client would time out.
func (s *blobSet) limitWait(ctx context.Context) (context.Context, context.CancelFunc) {
	if s.waitForStore.Load() {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, answerWithin)
}

// has reports whether a pushing client may skip uploading a blob. If the daemons fail or are slow, it reports false,
// because uploading a blob again is always safe.
func (s *blobSet) has(ctx context.Context, d digest.Digest) (size int64, present bool) {
	ctx, cancel := s.limitWait(ctx)
	defer cancel()
	size, present, _ = s.find(ctx, d)
	return size, present
}

// add stores a verified blob in the background, and takes ownership of its file. It normally returns nil at once.
// If it has to wait, for example because the backlog is too large, it returns the result of storing the blob.
func (s *blobSet) add(ctx context.Context, d digest.Digest, size int64, file string) error {
	s.mu.Lock()
	if earlier := s.known[d]; earlier != nil && earlier.err == nil {
		s.mu.Unlock()
		_ = os.Remove(file) // The error is ignored, because a leftover file is removed with the job's directories.
		return nil
	}
	b := &blob{size: size, file: file, done: make(chan struct{})}
	wait := s.waitForStore.Load() || s.backlog > maxBacklog
	s.known[d] = b
	s.backlog += size
	s.mu.Unlock()

	s.storing.Go(func() {
		defer close(b.done)
		err := s.send(d, size, file)
		s.mu.Lock()
		b.err = err
		s.backlog -= size
		s.mu.Unlock()
		_ = os.Remove(file) // The error is ignored, because a leftover file is removed with the job's directories.
	})
	if wait {
		ctx, cancel := s.limitWait(ctx)
		defer cancel()
		select {
		case <-b.done:
			return b.err
		case <-ctx.Done():
		}
	}
	return nil
}

// send uploads a blob unless the fleet already has it. The check is needed here because a client that
// compresses a layer while pushing does not know the digest in advance.
func (s *blobSet) send(d digest.Digest, size int64, file string) error {
	s.turns <- struct{}{}
	defer func() { <-s.turns }()
	if _, present, err := s.store.Claim(s.life, d); err != nil || present {
		return err
	}
	return s.store.Put(s.life, d, size, file)
}

// awaitStored waits until the blob is in the artifact store. Call it only after s.find has located the blob. If ctx is done first, it
// cancels all uploads. It then returns the error of this blob's upload rather than ctx's error, because that says why the upload was slow.
func (s *blobSet) awaitStored(ctx context.Context, d digest.Digest) error {
	if b, _ := s.lookup(d); b.done != nil {
		defer context.AfterFunc(ctx, s.cancel)()
		<-b.done
	}
	b, _ := s.lookup(d)
	return b.err
}

// copyTo writes a blob to w. It reads the agent's local file if that still exists, and the artifact
// store otherwise. Call it only after s.find has located the blob.
func (s *blobSet) copyTo(ctx context.Context, d digest.Digest, w io.Writer) error {
	b, _ := s.lookup(d)
	if f, err := os.Open(b.file); err == nil {
		defer f.Close()
		_, err = io.Copy(w, f)
		return err
	}
	err := s.store.Get(ctx, d, w)
	if err != nil && ctx.Err() == nil { // The stored copy may be damaged, so forget the blob. Its next use then asks the daemons again.
		s.mu.Lock()
		defer s.mu.Unlock()
		if now := s.known[d]; now != nil && now.file == b.file {
			delete(s.known, d)
		}
	}
	return err
}

func unknownBlob(d digest.Digest) error {
	return &refusal{
		http.StatusNotFound, "BLOB_UNKNOWN",
		"no image that this job may use has the blob " + d.String() + "; if the artifact store has lost or damaged it, build the image again",
	}
}

func describeBlob(r request, d digest.Digest) {
	r.w.Header().Set("Docker-Content-Digest", d.String())
	r.w.Header().Set("Content-Type", "application/octet-stream")
}

func (s *blobSet) head(r request) error {
	d, err := parseDigest(r.reference)
	if err != nil {
		return err
	}
	size, present := s.has(r.Context(), d)
	if !present {
		return unknownBlob(d)
	}
	describeBlob(r, d)
	r.w.Header().Set("Content-Length", strconv.FormatInt(size, 10))
	return nil
}

func (s *blobSet) get(r request) error {
	d, err := parseDigest(r.reference)
	if err != nil {
		return err
	}
	size, present, err := s.find(r.Context(), d)
	if !present {
		if err != nil {
			return err
		}
		return unknownBlob(d)
	}
	body, err := startDownload(r.Context(), s.dir, size, func(ctx context.Context, w io.Writer) error { return s.copyTo(ctx, d, w) })
	if err != nil {
		return err
	}
	defer body.close()
	describeBlob(r, d)
	http.ServeContent(flushingWriter{r.w}, r.Request, "", time.Time{}, io.NewSectionReader(body, 0, size))
	if err := body.failure(); err != nil && r.Context().Err() == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.brokenDownload = err
	}
	return nil
}
