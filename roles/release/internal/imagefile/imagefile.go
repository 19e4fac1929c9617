// Package imagefile turns the archive of an image into an OCI layout with one file for each blob. Files are stored and
// sent by digest, so two releases then share the layers that have not changed.
package imagefile

import (
	"archive/tar"
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/klauspost/compress/zstd"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/forgeyard/forgeyard/roles/internal/container"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

// Put stores bytes, and returns their digest and size.
type Put func(io.Reader) (model.File, error)

// ErrNoImage begins the errors that lie with the archive.
var ErrNoImage = errors.New("it is not what podman save or docker save writes")

const maxManifest = 1 << 20

var gzipMagic, zstdMagic = []byte{0x1f, 0x8b}, []byte{0x28, 0xb5, 0x2f, 0xfd}

// entry is a file of the archive, stored.
type entry struct {
	model.File
	compression string // "+gzip", "+zstd" or ""
	link        string // Docker stores a repeated layer as a link
}

// Expand reads an archive of Docker's or the OCI format, which may be compressed, and returns the files of its layout.
func Expand(archive io.Reader, put Put) ([]model.File, error) {
	entries, manifest, err := read(archive, put)
	switch {
	case err != nil:
		return nil, err
	case manifest != nil: // Docker's own index may name platforms that it has not saved
		return fromDocker(entries, manifest, put)
	case entries["index.json"].Size == 0 || entries["oci-layout"].Size == 0:
		return nil, fmt.Errorf("%w: it has neither manifest.json nor index.json", ErrNoImage)
	}
	var files []model.File
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		if e := entries[name]; e.link == "" && (name == "index.json" || name == "oci-layout" || strings.HasPrefix(name, "blobs/")) {
			e.Name = name
			files = append(files, e.File)
		}
	}
	return files, nil
}

func compressionOf(r *bufio.Reader) string {
	switch head, _ := r.Peek(len(zstdMagic)); { // a shorter one is not compressed
	case bytes.HasPrefix(head, gzipMagic):
		return "+gzip"
	case bytes.HasPrefix(head, zstdMagic):
		return "+zstd"
	}
	return ""
}

// read stores every file, because the manifest that names them usually comes last.
func read(archive io.Reader, put Put) (entries map[string]entry, manifest []byte, err error) {
	in := bufio.NewReader(archive)
	archive = in
	switch compressionOf(in) {
	case "+gzip":
		archive, err = gzip.NewReader(in)
	case "+zstd":
		var z *zstd.Decoder
		if z, err = zstd.NewReader(in, zstd.WithDecoderConcurrency(1)); err == nil {
			defer z.Close()
			archive = z
		}
	}
	entries = map[string]entry{}
	for r, count := tar.NewReader(archive), 0; err == nil; count++ {
		var h *tar.Header
		if h, err = r.Next(); errors.Is(err, io.EOF) {
			return entries, manifest, nil
		} else if err != nil {
			break
		}
		switch name := path.Clean(h.Name); {
		case count > 4*model.MaxFiles:
			err = errors.New("it has too many files")
		case h.Typeflag == tar.TypeSymlink:
			entries[name] = entry{link: path.Join(path.Dir(name), h.Linkname)}
		case h.Typeflag != tar.TypeReg:
		case name == "manifest.json":
			manifest, err = io.ReadAll(io.LimitReader(r, maxManifest))
		default:
			body := bufio.NewReader(r)
			e := entry{compression: compressionOf(body)}
			if e.File, err = put(body); err != nil && !errors.Is(err, io.ErrUnexpectedEOF) {
				return nil, nil, err
			}
			entries[name] = e
		}
	}
	return nil, nil, fmt.Errorf("%w: %w", ErrNoImage, err)
}

func fromDocker(entries map[string]entry, manifest []byte, put Put) (files []model.File, err error) {
	var images []struct {
		Config string
		Layers []string
	}
	if err := json.Unmarshal(manifest, &images); err != nil {
		return nil, fmt.Errorf("%w: manifest.json: %w", ErrNoImage, err)
	} else if len(images) != 1 {
		return nil, fmt.Errorf("%w for one image: it has %d", ErrNoImage, len(images))
	}
	blob := func(f model.File, mediaType string) v1.Descriptor {
		f.Name = container.BlobPath(f.Digest.String())
		if !slices.Contains(files, f) {
			files = append(files, f)
		}
		return v1.Descriptor{MediaType: mediaType, Digest: digest.Digest(f.Digest.String()), Size: f.Size}
	}
	find := func(name string) entry {
		e := entries[path.Clean(name)]
		if e.link != "" {
			e = entries[e.link]
		}
		if e.Size == 0 {
			err = cmp.Or(err, fmt.Errorf("%w: it lacks %.200q", ErrNoImage, name))
		}
		return e
	}
	store := func(name string, text []byte) (f model.File) {
		if err == nil {
			f, err = put(bytes.NewReader(text))
		}
		f.Name = name
		return f
	}
	version := specs.Versioned{SchemaVersion: 2}
	image := v1.Manifest{Versioned: version, MediaType: v1.MediaTypeImageManifest, Config: blob(find(images[0].Config).File, v1.MediaTypeImageConfig)}
	for _, name := range images[0].Layers {
		e := find(name)
		image.Layers = append(image.Layers, blob(e.File, v1.MediaTypeImageLayer+e.compression))
	}
	text, _ := json.Marshal(image) // only strings and numbers, as the next
	manifests := []v1.Descriptor{blob(store("", text), v1.MediaTypeImageManifest)}
	text, _ = json.Marshal(v1.Index{Versioned: version, MediaType: v1.MediaTypeImageIndex, Manifests: manifests})
	files = append(files, store("index.json", text), store("oci-layout", []byte(container.LayoutMarker)))
	return files, err
}
