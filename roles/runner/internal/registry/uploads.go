// This file receives blobs. A blob stays on the agent's disk until its digest is verified, so that the agent can send
// it again if a daemon fails.

package registry

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/opencontainers/go-digest"
)

// maxUploads limits the unfinished uploads of a session. Each retry by a client leaves one behind.
const maxUploads = 1000

type upload struct {
	mu       sync.Mutex // held while a request writes to this upload
	file     string
	size     int64
	digester digest.Digester
	copy     io.WriteCloser // receives a copy of the uploaded bytes; may be nil
}

var errNoUpload = &refusal{http.StatusNotFound, "BLOB_UPLOAD_UNKNOWN", "the upload has finished or was interrupted; start it again"}

// uploadSet is the unfinished uploads of one job.
type uploadSet struct {
	dir   string
	blobs *blobSet

	mu      sync.Mutex
	uploads map[string]*upload
	tee     func() io.WriteCloser // may be nil
}

func (s *uploadSet) beginUpload(r request) error {
	// Handle the registry API's "mount" parameter, which asks to reuse an existing blob. Use the same
	// access check as for a HEAD request, and ignore the source repository that the client names.
	if d, err := parseDigest(r.URL.Query().Get("mount")); err == nil {
		if _, present := s.blobs.has(r.Context(), d); present {
			return created(r, "blobs", d)
		}
	}
	r.reference = rand.Text()
	s.mu.Lock()
	full := len(s.uploads) == maxUploads
	if !full {
		s.uploads[r.reference] = &upload{file: filepath.Join(s.dir, r.reference), digester: digest.SHA256.Digester()}
	}
	s.mu.Unlock()
	if full {
		return &refusal{http.StatusTooManyRequests, "TOOMANYREQUESTS", fmt.Sprintf("this job has %d unfinished uploads", maxUploads)}
	}
	return s.continueUpload(r)
}

func (s *uploadSet) continueUpload(r request) error {
	s.mu.Lock()
	u, tee := s.uploads[r.reference], s.tee
	s.mu.Unlock()
	if u == nil {
		return errNoUpload
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.digester == nil {
		return errNoUpload
	}
	switch first, _, ranged := strings.Cut(strings.TrimPrefix(r.Header.Get("Content-Range"), "bytes "), "-"); {
	case r.Method == http.MethodDelete:
		s.drop(r.reference, u)
		r.w.WriteHeader(http.StatusNoContent)
		return nil
	case r.Method == http.MethodGet:
		return u.progress(r, http.StatusNoContent)
	case ranged && first != fmt.Sprint(u.size):
		return &refusal{http.StatusRequestedRangeNotSatisfiable, "BLOB_UPLOAD_INVALID", fmt.Sprintf("the next chunk begins at %d", u.size)}
	}
	if tee != nil && u.size == 0 && r.ContentLength != 0 {
		u.copy = tee()
	}
	err := u.append(r.Body)
	if err == nil && r.Method != http.MethodPut && !r.URL.Query().Has("digest") {
		return u.progress(r, http.StatusAccepted)
	}
	defer s.drop(r.reference, u)
	if err != nil {
		return err
	}
	d, err := parseDigest(r.URL.Query().Get("digest"))
	if err != nil {
		return err
	}
	if got := u.digester.Digest(); got != d {
		return &refusal{http.StatusBadRequest, "DIGEST_INVALID", fmt.Sprintf("the %d bytes that were sent have the digest %s, not %s", u.size, got, d)}
	}
	if u.copy != nil {
		if err := u.copy.Close(); err != nil {
			return err
		}
	}
	verified := u.file + ".verified" // Rename the file, because the method drop deletes u.file.
	if err := os.Rename(u.file, verified); err != nil {
		return err
	}
	if err := s.blobs.add(r.Context(), d, u.size, verified); err != nil {
		return err
	}
	return created(r, "blobs", d)
}

func (s *uploadSet) drop(id string, u *upload) {
	s.mu.Lock()
	delete(s.uploads, id)
	s.mu.Unlock()
	u.digester = nil
	_ = os.Remove(u.file) // The error is ignored, because a leftover file is removed with the job's directories.
}

func (u *upload) append(body io.Reader) error {
	f, err := os.OpenFile(u.file, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	if u.copy != nil {
		body = io.TeeReader(body, u.copy)
	}
	n, err := io.CopyBuffer(io.MultiWriter(f, u.digester.Hash()), body, make([]byte, 256<<10))
	u.size += n
	return errors.Join(err, f.Close())
}

func (u *upload) progress(r request, status int) error {
	r.w.Header().Set("Location", r.repository+"/blobs/uploads/"+r.reference)
	r.w.Header().Set("Docker-Upload-UUID", r.reference)
	r.w.Header().Set("Range", fmt.Sprintf("0-%d", max(0, u.size-1)))
	r.w.WriteHeader(status)
	return nil
}
