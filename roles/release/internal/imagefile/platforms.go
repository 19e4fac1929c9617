// This file reads the per-architecture images (platforms) of an OCI layout, computes their ID, and writes them as a new layout.

package imagefile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	artifact "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/internal/container"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

const (
	maxDocument  = 4 << 20 // the maximum size in bytes of an index, a manifest or a configuration
	maxDocuments = 200
)

// Platform is an image for one architecture.
type Platform struct {
	Layers []model.Layer

	config     v1.Image
	configFile model.File
}

// ConfigFile returns the blob of the image's configuration.
func (p Platform) ConfigFile() model.File { return p.configFile }

func (p Platform) name() string {
	return path.Join(p.config.OS, p.config.Architecture, p.config.Variant)
}

// Platforms is an image for one or more architectures.
type Platforms []Platform

// layoutReader walks the index files of an OCI image layout, and collects the image's platforms.
type layoutReader struct {
	files     []model.File
	read      func(model.File) ([]byte, error)
	documents int
	found     Platforms
}

var errIncomplete = errors.New("the OCI image layout is incomplete")

// ReadPlatforms returns the images of a layout, without attestations and without the platforms that were not saved. It reads no layer.
func ReadPlatforms(layout []model.File, read func(model.File) ([]byte, error)) (Platforms, error) {
	r := layoutReader{files: layout, read: read}
	if err := r.visit(v1.ImageIndexFile); err != nil {
		return nil, err
	}
	if len(r.found) == 0 {
		return nil, errors.New("the OCI image layout has no complete image")
	}
	return r.found, nil
}

func (r *layoutReader) file(name string) (model.File, error) {
	i := slices.IndexFunc(r.files, func(f model.File) bool { return f.Name == name })
	switch {
	case i < 0:
		return model.File{}, fmt.Errorf("%w: it lacks %.200q", errIncomplete, name)
	case name != v1.ImageIndexFile && name != container.BlobPath(r.files[i].Digest.String()):
		return model.File{}, fmt.Errorf("the OCI image layout is damaged: %.200q has the digest %s", name, r.files[i].Digest)
	}
	return r.files[i], nil
}

func decode[T any](r *layoutReader, name string) (doc T, f model.File, err error) {
	if f, err = r.file(name); err != nil {
		return doc, f, err
	}
	if r.documents++; r.documents > maxDocuments || f.Size > maxDocument {
		return doc, f, fmt.Errorf("the image layout exceeds the limit of %d manifests and configurations, or of %d bytes for one of them",
			maxDocuments, maxDocument)
	}
	text, err := r.read(f)
	if err == nil && artifact.DigestOf(text) != f.Digest {
		err = errors.New("the file is damaged")
	}
	if err == nil {
		err = json.Unmarshal(text, &doc)
	}
	if err != nil {
		return doc, f, fmt.Errorf("%s: %w", name, err)
	}
	return doc, f, nil
}

// manifestOrIndex decodes either an OCI image manifest or an OCI image index. Docker's formats have the same fields.
type manifestOrIndex struct {
	Manifests, Layers []v1.Descriptor
	Config            *v1.Descriptor
}

func (r *layoutReader) visit(name string) error {
	doc, _, err := decode[manifestOrIndex](r, name)
	if err == nil && doc.Config != nil {
		err = r.addPlatform(doc)
	}
	if err != nil {
		return err
	}
	for _, d := range doc.Manifests {
		if d.Platform != nil && d.Platform.Architecture == "unknown" { // Skip this entry, which is an attestation and not an image.
			continue
		}
		err := r.visit(container.BlobPath(d.Digest))
		// A missing platform is not an error, because Docker saves only the platforms that it has pulled.
		unsaved := errors.Is(err, errIncomplete) && d.Platform != nil && len(doc.Manifests) > 1
		if err != nil && !unsaved {
			return err
		}
	}
	return nil
}

func (r *layoutReader) addPlatform(manifest manifestOrIndex) (err error) {
	var p Platform
	if p.config, p.configFile, err = decode[v1.Image](r, container.BlobPath(manifest.Config.Digest)); err != nil {
		return err
	}
	diffIDs := p.config.RootFS.DiffIDs
	if len(diffIDs) != len(manifest.Layers) {
		return fmt.Errorf("the image's manifest has %d layers, but its configuration has %d", len(manifest.Layers), len(diffIDs))
	}
	for i, d := range manifest.Layers {
		f, err := r.file(container.BlobPath(d.Digest))
		if err != nil {
			return err
		}
		diffID, err := artifact.ParseDigest(string(diffIDs[i]))
		if err != nil {
			return fmt.Errorf("the image's configuration is invalid: %w", err)
		}
		layer := model.Layer{DiffID: diffID, Digest: f.Digest, Size: f.Size, MediaType: v1.MediaTypeImageLayer}
		if layer.Digest != diffID {
			suffix := compressionOfType(d.MediaType)
			if suffix == "" {
				return fmt.Errorf("the image is damaged: layer %d has the digest %s, but should have %s", i+1, f.Digest, diffID)
			}
			layer.MediaType += suffix
		}
		p.Layers = append(p.Layers, layer)
	}
	i := slices.IndexFunc(r.found, func(other Platform) bool { return other.name() == p.name() })
	if i < 0 {
		r.found = append(r.found, p)
	} else if r.found[i].configFile != p.configFile || !slices.Equal(r.found[i].Layers, p.Layers) {
		return fmt.Errorf("the OCI image layout has several images for %.100q, but must have only one", p.name())
	}
	return nil
}

// ID returns a digest that identifies the image's content. It hashes each platform's configuration, which includes the digests of the uncompressed
// layers. The configurations are re-encoded first, so that the ID stays the same when Podman converts the image from Docker's format.
func (all Platforms) ID() artifact.Digest {
	var configs [][]byte
	for _, p := range all {
		p.config.Config.ArgsEscaped = false //lint:ignore SA1019 only Windows reads the field, and older converters drop it
		text, _ := json.Marshal(p.config)   // The value was decoded from JSON, so encoding cannot fail.
		configs = append(configs, text)
	}
	slices.SortFunc(configs, bytes.Compare)
	return artifact.DigestOf(bytes.Join(configs, nil))
}

// ExposedPorts returns the TCP ports that the image exposes on any platform, in ascending order. For a
// port range, it returns only the first and the last port.
func (all Platforms) ExposedPorts() (ports []int) {
	for _, p := range all {
		for exposed := range p.config.Config.ExposedPorts {
			numbers, protocol, _ := strings.Cut(exposed, "/")
			for number := range strings.SplitSeq(numbers, "-") {
				if port, err := strconv.ParseUint(number, 10, 16); err == nil && port > 0 && (protocol == "" || strings.EqualFold(protocol, "tcp")) {
					ports = append(ports, int(port))
				}
			}
		}
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}

// Layout stores new manifests with the callback "put", and returns all files of the image's layout.
func (all Platforms) Layout(put Put) (files []model.File, err error) {
	blob := func(f model.File, mediaType string) v1.Descriptor {
		f.Name, f.Mode = container.BlobPath(f.Digest.String()), model.Regular
		if !slices.Contains(files, f) {
			files = append(files, f)
		}
		return v1.Descriptor{MediaType: mediaType, Digest: digest.Digest(f.Digest.String()), Size: f.Size}
	}
	store := func(name string, text []byte) (f model.File) {
		if err == nil {
			f, err = put(bytes.NewReader(text))
		}
		f.Name = name
		return f
	}
	version := specs.Versioned{SchemaVersion: 2}
	index := func(manifests ...v1.Descriptor) []byte {
		// Encoding this index cannot fail.
		text, _ := json.Marshal(v1.Index{Versioned: version, MediaType: v1.MediaTypeImageIndex, Manifests: manifests})
		return text
	}
	var manifests []v1.Descriptor
	for _, p := range all {
		image := v1.Manifest{Versioned: version, MediaType: v1.MediaTypeImageManifest, Config: blob(p.configFile, v1.MediaTypeImageConfig)}
		for _, layer := range p.Layers {
			image.Layers = append(image.Layers, blob(model.File{Digest: layer.Digest, Size: layer.Size}, layer.MediaType))
		}
		text, _ := json.Marshal(image) // Encoding strings and numbers cannot fail.
		d := blob(store("", text), v1.MediaTypeImageManifest)
		if len(all) > 1 {
			d.Platform = &p.config.Platform
		}
		manifests = append(manifests, d)
	}
	top := index(manifests...)
	if len(all) > 1 { // Wrap several platforms in a nested index, because Podman refuses an index.json with several entries.
		top = index(blob(store("", top), v1.MediaTypeImageIndex))
	}
	files = append(files, store(v1.ImageIndexFile, top), store(v1.ImageLayoutFile, []byte(container.LayoutMarker)))
	return files, err
}
