// Package imagefile turns the archive of an image into an OCI layout with one file for each blob. Files are stored and
// sent by digest, so two releases then share the layers that have not changed.
package imagefile

import (
	"archive/tar"
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/forgeyard/forgeyard/roles/release/model"
)

// Put stores bytes, and returns their digest and size.
type Put func(io.Reader) (model.File, error)

// ErrNoImage is wrapped by the errors that an invalid archive causes.
var ErrNoImage = errors.New("the file is not an archive written by podman save or docker save")

const (
	maxName       = 1024
	maxManifest   = 1 << 20
	maxRemembered = 32 << 20 // the maximum total size, in bytes, of the JSON documents that are kept in memory
)

// entry is a file of the archive that has been stored.
type entry struct {
	model.File
	compression string // "+gzip", "+zstd" or ""
	link        string // the target of a link; Docker stores a repeated layer as a link
	document    []byte // the file's content; kept only if it might be JSON
}

// Expand reads an image archive in Docker or OCI format, optionally compressed, and returns the files of the image layout.
func Expand(archive io.Reader, put Put) ([]model.File, error) {
	entries, manifest, err := read(archive, put)
	if err != nil {
		return nil, err
	}
	var files []model.File
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		if e := entries[name]; e.link == "" && (name == "index.json" || name == "oci-layout" || strings.HasPrefix(name, "blobs/")) {
			e.Name = name
			files = append(files, e.File)
		}
	}
	if manifest == nil {
		if entries["index.json"].Size == 0 || entries["oci-layout"].Size == 0 {
			return nil, fmt.Errorf("%w: it has neither manifest.json nor index.json", ErrNoImage)
		}
		return files, nil
	}
	named, err := fromDocker(entries, manifest)
	if err != nil {
		return nil, err
	}
	// Prefer the OCI index, which newer archives have. Docker's manifest.json names only the platform of the machine that saved the image.
	all, err := ReadPlatforms(files, func(f model.File) ([]byte, error) { return entries[f.Name].document, nil })
	if err != nil || len(all) == 1 {
		all = Platforms{named}
	}
	return all.Layout(put)
}

// read stores every file of the archive, because the manifest that says which ones are needed usually comes last.
func read(archive io.Reader, put Put) (entries map[string]entry, manifest []byte, err error) {
	buffered := bufio.NewReader(archive)
	uncompressed := compressionOf(buffered) == ""
	plain, err := decompress(buffered)
	if err != nil {
		return nil, nil, fmt.Errorf("%w: %w", ErrNoImage, err)
	}
	defer plain.Close()
	remembered, position := 0, &countingReader{Reader: plain}
	var declared int64
	entries = map[string]entry{}
	for r, count := tar.NewReader(position), 0; err == nil; count++ {
		var h *tar.Header
		if h, err = r.Next(); errors.Is(err, io.EOF) {
			return entries, manifest, nil
		} else if err != nil {
			break
		}
		switch name := path.Clean(h.Name); {
		case count > 4*model.MaxFiles:
			err = fmt.Errorf("the archive has too many files; it may have %d", 4*model.MaxFiles)
		case len(h.Name) > maxName || len(h.Linkname) > maxName:
			err = fmt.Errorf("the archive has a name of more than %d bytes", maxName)
		case h.Size > maxUncompressed-declared: // Count what the headers declare too, because of sparse files.
			err = errUncompressed
		case name == "manifest.json" && h.Size > maxManifest:
			err = fmt.Errorf("its manifest.json has more than %d MiB", maxManifest>>20)
		case h.Typeflag == tar.TypeSymlink:
			entries[name] = entry{link: path.Join(path.Dir(name), h.Linkname)}
		case h.Typeflag == tar.TypeLink:
			entries[name] = entries[path.Clean(h.Linkname)]
		case h.Typeflag != tar.TypeReg:
		case name == "manifest.json":
			manifest, err = io.ReadAll(r)
		default:
			offset := position.count
			body := bufio.NewReader(r)
			e := entry{compression: compressionOf(body)}
			var content io.Reader = body
			var document bytes.Buffer
			if first, _ := body.Peek(1); string(first) == "{" && h.Size <= maxDocument && remembered < maxRemembered {
				content = io.TeeReader(body, &document)
			}
			if uncompressed && !isSparse(h) {
				content = locatedReader{content, offset}
			}
			if e.File, err = put(content); err != nil && !errors.Is(err, io.ErrUnexpectedEOF) {
				return nil, nil, err
			}
			e.document, remembered = document.Bytes(), remembered+document.Len()
			entries[name] = e
		}
		declared += max(h.Size, 0)
	}
	return nil, nil, fmt.Errorf("%w: %w", ErrNoImage, err)
}

func isSparse(h *tar.Header) bool {
	return h.PAXRecords["GNU.sparse.major"] != "" || h.PAXRecords["GNU.sparse.map"] != ""
}

// countingReader counts decompressed bytes, and fails beyond maxUncompressed.
type countingReader struct {
	io.Reader
	count int64
}

func (r *countingReader) Read(p []byte) (int, error) {
	if r.count > maxUncompressed {
		return 0, errUncompressed
	}
	n, err := r.Reader.Read(p)
	r.count += int64(n)
	return n, err
}

// locatedReader reads a file that is stored verbatim in the archive, and records the file's offset there.
type locatedReader struct {
	io.Reader
	offset int64
}

// ArchiveOffset returns the position of the file's first byte in the archive.
func (r locatedReader) ArchiveOffset() int64 { return r.offset }

// fromDocker returns the image that manifest.json names.
func fromDocker(entries map[string]entry, manifest []byte) (p Platform, err error) {
	var images []struct {
		Config string
		Layers []string
	}
	if err := json.Unmarshal(manifest, &images); err != nil {
		return p, fmt.Errorf("%w: manifest.json: %w", ErrNoImage, err)
	} else if len(images) != 1 {
		return p, fmt.Errorf("%w for a single image: it contains %d images", ErrNoImage, len(images))
	}
	find := func(name string) entry {
		e := entries[path.Clean(name)]
		if e.link != "" {
			e = entries[e.link]
		}
		if e.Size == 0 && err == nil {
			err = fmt.Errorf("%w: it lacks %.200q", ErrNoImage, name)
		}
		return e
	}
	p.configFile = find(images[0].Config).File
	for _, name := range images[0].Layers {
		e := find(name)
		p.Layers = append(p.Layers, model.Layer{Digest: e.Digest, Size: e.Size, MediaType: v1.MediaTypeImageLayer + e.compression})
	}
	return p, err
}
