// Manifests and indexes. One is accepted only if the job may use everything that it names.

package registry

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/forgeyard/forgeyard/roles/runner/model"
)

const (
	maxManifest = 4 << 20 // bytes, as the specification recommends
	maxTags     = 1000
)

// manifest is that of one image, or an index of several. Docker's formats have the same fields.
type manifest struct {
	mediaType string
	blobs     []v1.Descriptor // the configuration and the layers
	children  []v1.Descriptor
}

func invalidManifest(format string, args ...any) error {
	return &refusal{http.StatusBadRequest, "MANIFEST_INVALID", fmt.Sprintf(format, args...)}
}

func parseManifest(text []byte) (manifest, error) {
	var image v1.Manifest
	var index v1.Index
	switch err := errors.Join(json.Unmarshal(text, &image), json.Unmarshal(text, &index)); {
	case len(text) > maxManifest:
		return manifest{}, invalidManifest("the manifest has more than %d bytes", maxManifest)
	case err != nil:
		return manifest{}, invalidManifest("the manifest cannot be read: %.200v", err)
	case image.SchemaVersion != 2 || (image.Config.Digest == "") == (len(index.Manifests) == 0):
		return manifest{}, invalidManifest("the manifest is neither an image nor an index of schema version 2")
	case image.Config.Digest == "":
		return manifest{mediaType: cmp.Or(index.MediaType, v1.MediaTypeImageIndex), children: index.Manifests}, nil
	}
	return manifest{mediaType: cmp.Or(image.MediaType, v1.MediaTypeImageManifest), blobs: append(image.Layers, image.Config)}, nil
}

// readManifest returns the text of a manifest that find has found.
func (s *Session) readManifest(ctx context.Context, d digest.Digest, size int64) ([]byte, error) {
	if size > maxManifest {
		return nil, invalidManifest("%s is no manifest", d)
	}
	f, err := s.open(ctx, d)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(f)
}

// Blobs lists all that an image consists of, its own manifest included. It fails if the job may not use one of them.
func (s *Session) Blobs(ctx context.Context, image v1.Descriptor) ([]digest.Digest, error) {
	found := map[digest.Digest]bool{}
	err := s.collect(ctx, manifest{children: []v1.Descriptor{image}}, found)
	return slices.Sorted(maps.Keys(found)), err
}

// collect adds what a manifest names, directly or not, to found. An entry is true once its manifest has been followed.
func (s *Session) collect(ctx context.Context, m manifest, found map[digest.Digest]bool) error {
	for _, part := range slices.Concat(m.blobs, m.children) {
		d, err := parseDigest(part.Digest.String())
		if err != nil {
			return err
		}
		switch size, present, err := s.find(ctx, d); {
		case err != nil:
			return err
		case !present:
			return &refusal{http.StatusBadRequest, "MANIFEST_BLOB_UNKNOWN", "the image names " + d.String() + ", which this job has not pushed"}
		case size != part.Size:
			return invalidManifest("%s has %d bytes, not %d", d, size, part.Size)
		}
		if _, seen := found[d]; !seen {
			found[d] = false
		}
		if len(found) >= model.MaxImageBlobs {
			return invalidManifest("the image has more than %d layers, configurations and manifests", model.MaxImageBlobs)
		}
	}
	for _, child := range m.children {
		if found[child.Digest] {
			continue
		}
		found[child.Digest] = true
		parsed, err := s.manifestOf(ctx, child)
		if err == nil {
			err = s.collect(ctx, parsed, found)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// manifestOf reads a manifest from the store if the job has not pushed it, because an earlier image has it.
func (s *Session) manifestOf(ctx context.Context, d v1.Descriptor) (manifest, error) {
	s.mu.Lock()
	m, pushed := s.manifests[d.Digest]
	s.mu.Unlock()
	if pushed {
		return m, nil
	}
	text, err := s.readManifest(ctx, d.Digest, d.Size)
	if err != nil {
		return m, err
	}
	return parseManifest(text)
}

func (s *Session) putManifest(r request) error {
	text, err := io.ReadAll(io.LimitReader(r.Body, maxManifest+1))
	if err != nil {
		return err
	}
	m, err := parseManifest(text)
	if err != nil {
		return err
	}
	d, byDigest := digest.FromBytes(text), strings.Contains(r.reference, ":")
	if byDigest && r.reference != d.String() {
		return &refusal{http.StatusBadRequest, "DIGEST_INVALID", "the manifest has the digest " + d.String()}
	}
	s.mu.Lock()
	full := len(s.manifests)+len(s.tags) >= maxTags
	s.mu.Unlock()
	if full {
		return invalidManifest("this job has pushed %d manifests and tags already", maxTags)
	}
	if err := s.collect(r.Context(), m, map[digest.Digest]bool{}); err != nil {
		return err
	}
	file := filepath.Join(s.dir, rand.Text())
	defer os.Remove(file)
	if err := os.WriteFile(file, text, 0o600); err != nil {
		return err
	}
	if err := s.put(r.Context(), d, int64(len(text)), file); err != nil {
		return err
	}
	s.mu.Lock()
	s.manifests[d] = m
	s.mu.Unlock()
	if !byDigest {
		s.Tag(r.reference, v1.Descriptor{MediaType: m.mediaType, Digest: d, Size: int64(len(text))})
	}
	return created(r, "manifests", d)
}

func (s *Session) getManifest(r request) error {
	unknown := &refusal{http.StatusNotFound, "MANIFEST_UNKNOWN", fmt.Sprintf("this job has neither pushed nor needs an image %.140q", r.reference)}
	image, _ := s.Tagged(r.reference)
	d, err := parseDigest(cmp.Or(image.Digest.String(), r.reference))
	if err != nil {
		return unknown
	}
	size, present, err := s.find(r.Context(), d)
	if err != nil || !present {
		return cmp.Or[error](err, unknown)
	}
	text, err := s.readManifest(r.Context(), d, size)
	if err != nil {
		return err
	}
	m, err := parseManifest(text)
	if err != nil {
		return unknown
	}
	r.w.Header().Set("Content-Type", m.mediaType)
	r.w.Header().Set("Docker-Content-Digest", d.String())
	http.ServeContent(r.w, r.Request, "", time.Time{}, bytes.NewReader(text))
	return nil
}
