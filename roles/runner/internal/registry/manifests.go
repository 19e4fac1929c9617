// This file serves manifests and indexes. One is accepted only if the job may use every blob that it references.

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
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/forgeyard/forgeyard/roles/runner/model"
)

const (
	maxManifest = 4 << 20 // bytes, as the specification recommends
	maxTags     = 1000
)

// manifest is an OCI image manifest or index. Docker's formats have the same fields.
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

// Push is an image that the job has pushed under a tag.
type Push struct {
	Repository, Tag string
	UserAgent       string
	Image           v1.Descriptor
}

// manifestSet is the manifests and tags of one job.
type manifestSet struct {
	dir   string
	blobs *blobSet

	mu        sync.Mutex
	manifests map[digest.Digest]manifest
	tags      map[string]v1.Descriptor // the manifest of each tag, regardless of its repository
	pushes    []Push
}

// Tag lets the job pull an image under a tag.
func (s *manifestSet) Tag(tag string, image v1.Descriptor) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tags[tag] = image
}

// Tagged returns the manifest or the index that a tag names.
func (s *manifestSet) Tagged(tag string) (v1.Descriptor, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	image, ok := s.tags[tag]
	return image, ok
}

// resolve looks up an image by its tag, and prefers one that this job has pushed to the given image
// repository. The result "needed" is true if the image is an output of one of the job's dependencies.
func (s *manifestSet) resolve(repository, tag string) (image v1.Descriptor, needed bool) {
	image, needed = s.Tagged(tag)
	for _, p := range s.Pushes() {
		if p.Tag == tag && p.Repository == repository {
			image, needed = p.Image, false
		}
	}
	return image, needed
}

// Pushes lists what the job has pushed under tags, oldest first.
func (s *manifestSet) Pushes() []Push {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.pushes)
}

// readManifest returns the contents of a manifest. The caller must have checked with find that the job may use it.
func (s *manifestSet) readManifest(ctx context.Context, d digest.Digest, size int64) ([]byte, error) {
	if size > maxManifest {
		return nil, invalidManifest("%s is not a manifest", d)
	}
	var text bytes.Buffer
	err := s.blobs.copyTo(ctx, d, &text)
	return text.Bytes(), err
}

// parts lists all blobs of an image, its own manifest included. It fails if the job may not use one of them.
func (s *manifestSet) parts(ctx context.Context, image v1.Descriptor) ([]digest.Digest, error) {
	found := map[digest.Digest]bool{}
	err := s.collect(ctx, manifest{children: []v1.Descriptor{image}}, found)
	return slices.Sorted(maps.Keys(found)), err
}

// complete reports whether the manifest d and all its layers are stored intact. A client that is told that a manifest
// exists skips pushing its layers too. So complete also returns false when in doubt, as when the daemons fail or are slow.
func (s *manifestSet) complete(ctx context.Context, d digest.Digest) bool {
	ctx, cancel := s.blobs.limitWait(ctx)
	defer cancel()
	size, present := s.blobs.has(ctx, d)
	if !present {
		return false
	}
	_, err := s.parts(ctx, v1.Descriptor{Digest: d, Size: size})
	return err == nil
}

// collect adds the digest of every blob that m references, directly or indirectly, to the map "found".
// The value true marks a nested manifest that has already been visited.
func (s *manifestSet) collect(ctx context.Context, m manifest, found map[digest.Digest]bool) error {
	for _, part := range slices.Concat(m.blobs, m.children) {
		d, err := parseDigest(part.Digest.String())
		if err != nil {
			return err
		}
		switch size, present, err := s.blobs.find(ctx, d); {
		case err != nil:
			return err
		case !present:
			return &refusal{http.StatusBadRequest, "MANIFEST_BLOB_UNKNOWN", "the image names " + d.String() + ", which this job has not pushed"}
		case size != part.Size && !s.blobs.ignoreSizes.Load():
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

// manifestOf returns the manifest that d describes. It reads it from the artifact store if the job did
// not push it, which happens when an earlier image already contains it.
func (s *manifestSet) manifestOf(ctx context.Context, d v1.Descriptor) (manifest, error) {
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

func (s *manifestSet) putManifest(r request) error {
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
	full := len(s.manifests)+len(s.pushes) >= maxTags
	s.mu.Unlock()
	if full {
		return invalidManifest("this job has pushed %d manifests and tags already", maxTags)
	}
	if err := s.collect(r.Context(), m, map[digest.Digest]bool{}); err != nil {
		return err
	}
	file := filepath.Join(s.dir, rand.Text())
	if err := os.WriteFile(file, text, 0o600); err != nil {
		return err
	}
	if err := s.blobs.add(r.Context(), d, int64(len(text)), file); err != nil {
		return err
	}
	s.mu.Lock()
	s.manifests[d] = m
	if !byDigest {
		image := v1.Descriptor{MediaType: m.mediaType, Digest: d, Size: int64(len(text))}
		s.tags[r.reference] = image
		s.pushes = append(s.pushes, Push{Repository: r.repositoryName(), Tag: r.reference, UserAgent: r.UserAgent(), Image: image})
	}
	s.mu.Unlock()
	return created(r, "manifests", d)
}

func (s *manifestSet) getManifest(r request) error {
	unknown := &refusal{http.StatusNotFound, "MANIFEST_UNKNOWN",
		fmt.Sprintf("the image %.140q was pushed neither by this job nor by a job that it needs", r.reference)}
	image, needed := s.resolve(r.repositoryName(), r.reference)
	d, err := parseDigest(cmp.Or(image.Digest.String(), r.reference))
	if err != nil || r.Method == http.MethodHead && !needed && !s.complete(r.Context(), d) {
		return unknown
	}
	size, present, err := s.blobs.find(r.Context(), d)
	if err != nil {
		return err
	}
	if !present {
		return unknown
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
