// This file handles uploads of release files. The daemon caches facts about their content, so that creating the release need not download them again.

package api

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"sync"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/artifact"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/release/internal/imagefile"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// The limits of the upload cache, in bytes.
const (
	maxDocument   = 64 << 10
	maxRemembered = 8 << 20
	entryOverhead = 128
)

// uploaded is what the daemon knows of a file's content.
type uploaded struct {
	content []byte               // content is nil for a file above maxDocument.
	diffID  artifactmodel.Digest // diffID is the digest of the uncompressed content. It is set only for a gzip-compressed layer.
}

// recentUploads caches uploads by digest, so its entries never become stale. An entry does not prove that the store
// still has the file. A nil *recentUploads is an empty cache.
type recentUploads struct {
	mu    sync.Mutex
	files map[artifactmodel.Digest]uploaded
	size  int
}

func (r *recentUploads) add(d artifactmodel.Digest, file uploaded) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.files == nil || r.size > maxRemembered {
		r.files, r.size = map[artifactmodel.Digest]uploaded{}, 0
	}
	r.files[d] = file
	r.size += cap(file.content) + entryOverhead
}

func (r *recentUploads) get(d artifactmodel.Digest) uploaded {
	if r == nil {
		return uploaded{}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.files[d]
}

// upload stores the body. With ?digest= it stores nothing unless the body has that digest.
func (a api) upload(_ http.ResponseWriter, r *http.Request) (int, any, error) {
	if a.Files == nil {
		return 0, nil, model.ErrNoStore
	}
	want := artifact.Want{Limit: model.MaxFileSize}
	if text := r.URL.Query().Get("digest"); text != "" {
		if err := want.Digest.UnmarshalText([]byte(text)); err != nil {
			return 0, nil, access.ErrBadRequest.Because("%v", err)
		}
	}
	var blob artifact.Blob
	var file uploaded
	var err error
	switch {
	case r.ContentLength >= 0 && r.ContentLength <= maxDocument:
		content := bytes.NewBuffer(make([]byte, 0, r.ContentLength))
		blob, err = a.Files.Put(r.Context(), io.TeeReader(r.Body, content), want)
		file.content = content.Bytes()
	case r.URL.Query().Get("layer") == "true":
		blob, file.diffID, err = a.putLayer(r.Context(), r.Body, want)
	default:
		blob, err = a.Files.Put(r.Context(), r.Body, want)
	}
	if err == nil {
		a.uploads.add(blob.Digest, file)
	}
	return http.StatusCreated, model.Upload{Meta: meta("ReleaseFile"), Digest: blob.Digest, Size: blob.Size}, err
}

// putLayer stores an image layer, and decompresses it at the same time to compute its diffID. The diffID is zero if decompression fails.
func (a api) putLayer(ctx context.Context, layer io.Reader, want artifact.Want) (blob artifact.Blob, diffID artifactmodel.Digest, err error) {
	copied, copying := io.Pipe()
	hashing := tasks.Children{Abort: func(err error) { copied.CloseWithError(err) }}
	defer hashing.Wait()
	defer copying.Close()
	hashing.Go(func() {
		diffID = imagefile.GzipDiffID(copied)
		_, _ = io.Copy(io.Discard, copied) // Keep reading even if decompression has failed, so that the upload continues.
	})
	blob, err = a.Files.Put(ctx, io.TeeReader(layer, copying), want)
	_ = copying.Close() // Closing the pipe never fails.
	hashing.Wait()
	return blob, diffID, err
}
