// This file reads an image from a folder or an archive, as the files of an OCI layout.

package releasefiles

import (
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	artifact "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/release"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

const maxManifestSize = 4 << 20

// layout collects the files of an OCI layout that are reachable from its index. A folder that was written repeatedly also
// contains stale blobs of earlier images.
type layout struct {
	dir   string
	files []File
}

// readLayout lists the files of the OCI image layout in dir. It takes the layers' digests from the
// manifest instead of hashing the layers, because the daemon verifies each upload.
func readLayout(dir string) ([]File, error) {
	l := layout{dir: dir}
	for _, name := range []string{v1.ImageLayoutFile, v1.ImageIndexFile} {
		found, _, err := find(filepath.Join(dir, name))
		if err != nil || len(found) != 1 {
			return nil, fmt.Errorf("%s is not an OCI layout: it lacks the file %s", dir, name)
		}
		f := found[0]
		if f.Digest, err = digestOf(f.path); err != nil {
			return nil, err
		}
		f.Mode = model.Regular
		l.files = append(l.files, f)
	}
	err := l.visit(l.files[1])
	return l.files, err
}

// visit adds the blobs that an image index or manifest refers to.
func (l *layout) visit(f File) error {
	var doc struct {
		Manifests, Layers []v1.Descriptor
		Config            *v1.Descriptor
	}
	if f.Size > maxManifestSize {
		return fmt.Errorf("%s is too large for a manifest", f.path)
	}
	text, err := os.ReadFile(f.path)
	if err == nil {
		err = json.Unmarshal(text, &doc)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", f.path, err)
	}
	if doc.Config != nil {
		for _, d := range append(doc.Layers, *doc.Config) {
			if _, err := l.add(d); err != nil {
				return err
			}
		}
		return nil
	}
	// Refuse an index that has several images for the same architecture. A host would run the first one, which may be outdated.
	other := func(d v1.Descriptor) bool {
		return slices.ContainsFunc(doc.Manifests, func(e v1.Descriptor) bool { return compete(d, e) })
	}
	if len(doc.Manifests) == 0 || slices.ContainsFunc(doc.Manifests, other) {
		return fmt.Errorf("%s names %d images, and must name one", f.path, len(doc.Manifests))
	}
	for _, d := range doc.Manifests {
		added, err := l.add(d)
		if added {
			err = l.visit(l.files[len(l.files)-1])
		}
		// `docker save` omits the blobs of other platforms.
		unsaved := errors.Is(err, os.ErrNotExist) && !added && d.Platform != nil && len(doc.Manifests) > 1
		if err != nil && !unsaved {
			return err
		}
	}
	return nil
}

// compete reports whether a and b are different images for the same platform, so that a host could run either. An attestation has the architecture "unknown".
func compete(a, b v1.Descriptor) bool {
	switch p, q := a.Platform, b.Platform; {
	case a.Digest == b.Digest, p != nil && p.Architecture == "unknown", q != nil && q.Architecture == "unknown":
		return false
	case p == nil || q == nil:
		return true
	default:
		return p.OS == q.OS && p.Architecture == q.Architecture && p.Variant == q.Variant
	}
}

// add adds a blob to the layout's files, and reports whether it was not there yet.
func (l *layout) add(d v1.Descriptor) (bool, error) {
	digest, err := artifact.ParseDigest(string(d.Digest))
	if err != nil {
		return false, fmt.Errorf("%s: %w", l.dir, err)
	}
	f := File{File: blobEntry(digest, d.Size)}
	if slices.ContainsFunc(l.files, func(other File) bool { return other.Name == f.Name }) {
		return false, nil
	}
	f.path = filepath.Join(l.dir, f.Name)
	info, err := os.Stat(f.path)
	if err != nil {
		return false, fmt.Errorf("the OCI image layout is incomplete: %w", err)
	}
	if info.Size() != d.Size {
		return false, fmt.Errorf("the OCI image layout is damaged: %s has %d bytes, but should have %d", f.path, info.Size(), d.Size)
	}
	l.files = append(l.files, f)
	return true, nil
}

// spool is a temporary file for the blobs of an archive and for compressed layers. The file is unlinked, so a killed process leaves nothing behind.
type spool struct {
	file    *os.File
	archive *os.File // a regular file whose blobs are read in place, or nil
	size    int64
	blobs   map[artifact.Digest]io.ReaderAt
}

func (s *spool) add(d artifact.Digest, content io.ReaderAt) {
	if s.blobs == nil {
		s.blobs = map[artifact.Digest]io.ReaderAt{}
	}
	s.blobs[d] = content
}

func (s *spool) close() {
	if s.archive != nil {
		_ = s.archive.Close() // The error is ignored, because the archive was only read.
	}
	if s.file != nil {
		_ = s.file.Close() // The error is ignored, because the temporary file is no longer needed.
	}
}

// write appends a blob, whose content is written by the produce callback.
func (s *spool) write(produce func(io.Writer) error) (f model.File, err error) {
	if s.file == nil {
		if s.file, err = os.CreateTemp(scratchDir(), "forgeyard-image"); err != nil {
			return f, err
		}
		if err := os.Remove(s.file.Name()); err != nil {
			return f, err
		}
	}
	sum, out := sha256.New(), io.NewOffsetWriter(s.file, s.size)
	err = produce(io.MultiWriter(out, sum))
	f = model.File{Digest: artifact.Digest(sum.Sum(nil)), Mode: model.Regular}
	f.Size, _ = out.Seek(0, io.SeekCurrent) // The error is ignored, because this Seek only returns the current offset.
	s.add(f.Digest, io.NewSectionReader(s.file, s.size, f.Size))
	s.size += f.Size
	return f, err
}

func (s *spool) put(r io.Reader) (model.File, error) {
	if located, ok := r.(interface{ ArchiveOffset() int64 }); ok && s.archive != nil {
		sum := sha256.New()
		size, err := io.Copy(sum, r)
		f := model.File{Digest: artifact.Digest(sum.Sum(nil)), Size: size, Mode: model.Regular}
		s.add(f.Digest, io.NewSectionReader(s.archive, located.ArchiveOffset(), size))
		return f, err
	}
	return s.write(func(w io.Writer) error { _, err := io.Copy(w, r); return err })
}

// files pairs each entry with the spooled blob that has its digest, so that its content can be read.
func (s *spool) files(entries []model.File) (files []File) {
	for _, entry := range entries {
		files = append(files, File{File: entry, content: s.blobs[entry.Digest]})
	}
	return files
}

func (s *spool) expand(archive io.Reader) ([]File, error) {
	entries, err := release.ExpandImage(bufio.NewReaderSize(archive, 1<<20), s.put)
	return s.files(entries), err
}

// readPath lists the files of a container image, given the path of an OCI layout or of an image archive.
func (s *spool) readPath(ctx context.Context, name string) ([]File, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err == nil && info.Mode().IsRegular() {
		s.archive = f
	} else {
		defer f.Close()
	}
	if err == nil && info.IsDir() {
		return readLayout(name)
	}
	files, err := s.expand(interruptible{ctx, f})
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return files, nil
}
