// This file writes and reads a bundle's tar archive.

package bundle

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

const (
	manifestEntry = "manifest.json"
	modulesEntry  = "modules/"
)

// Artifact is a parsed bundle whose modules match its manifest.
type Artifact struct {
	Manifest Manifest
	Identity Identity
	Code     map[string][]byte // by module name
}

// Identity describes a bundle. A deployment request stores it, and every node compares it with the bundle that it has fetched. The zero Identity means that
// no modules are deployed, for which there is no bundle.
type Identity struct {
	Revision   Digest `json:"revision"` // the digest of the whole bundle
	Manifest   Digest `json:"manifest_sha256"`
	Repository string `json:"repository"`
	SourceSHA  string `json:"source_sha"`
	BuildID    string `json:"build_id"`
}

// Write completes the manifest with format, digests, sizes and build id, and returns the bundle.
// The same input always gives the same bytes.
func Write(m Manifest, code map[string][]byte) ([]byte, error) {
	m.Format = Format
	m.Modules = slices.SortedFunc(slices.Values(m.Modules), func(a, b Module) int { return strings.Compare(a.Name, b.Name) })
	for i := range m.Modules {
		module := &m.Modules[i]
		module.SHA256, module.Size = DigestOf(code[module.Name]), int64(len(code[module.Name]))
	}
	if err := m.check(); err != nil {
		return nil, err
	}
	m.BuildID = m.buildID()
	return pack(m, code)
}

func pack(m Manifest, code map[string][]byte) ([]byte, error) {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	add := func(name string, content []byte) error {
		if err := w.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(len(content)), Format: tar.FormatUSTAR}); err != nil {
			return err
		}
		_, err := w.Write(content)
		return err
	}
	err := add(manifestEntry, m.Canonical())
	for _, module := range m.Modules {
		err = errors.Join(err, add(modulesEntry+module.Name, code[module.Name]))
	}
	if err := errors.Join(err, w.Close()); err != nil {
		return nil, err
	}
	return out.Bytes(), nil
}

// Read parses a bundle and checks it against its own manifest. It compiles nothing.
func Read(data []byte) (*Artifact, error) {
	if len(data) > MaxArtifact {
		return nil, fmt.Errorf("the bundle is larger than %d bytes", MaxArtifact)
	}
	r := tar.NewReader(bytes.NewReader(data))
	text, err := readEntry(r, manifestEntry, MaxManifest)
	if err != nil {
		return nil, err
	}
	m, err := ParseManifest(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", manifestEntry, err)
	}
	a := &Artifact{Manifest: m, Code: map[string][]byte{}, Identity: Identity{
		Revision: DigestOf(data), Manifest: DigestOf(text), Repository: m.Repository, SourceSHA: m.SourceSHA, BuildID: m.BuildID,
	}}
	for _, module := range m.Modules {
		code, err := readEntry(r, modulesEntry+module.Name, MaxModule)
		switch {
		case err != nil:
			return nil, err
		case int64(len(code)) != module.Size:
			return nil, fmt.Errorf("module %s has %d bytes, but its size in the manifest is %d", module.Name, len(code), module.Size)
		case DigestOf(code) != module.SHA256:
			return nil, fmt.Errorf("module %s does not match its sha256 in the manifest", module.Name)
		}
		a.Code[module.Name] = code
	}
	if extra, err := r.Next(); err == nil {
		return nil, fmt.Errorf("the bundle contains %.80q, which its manifest does not list", extra.Name)
	}
	if m.BuildID != m.buildID() {
		return nil, fmt.Errorf("%s was changed after the build: its fields do not match its build_id", manifestEntry)
	}
	if again, err := pack(m, a.Code); err != nil || !bytes.Equal(again, data) {
		return nil, errors.New("the archive is cut short or was packed again by another tool")
	}
	return a, nil
}

func readEntry(r *tar.Reader, name string, limit int64) ([]byte, error) {
	h, err := r.Next()
	switch {
	case err != nil:
		return nil, fmt.Errorf("the file is not a complete deployment bundle: looking for %s: %w", name, err)
	case h.Name != name || h.Typeflag != tar.TypeReg:
		return nil, fmt.Errorf("the bundle contains %.80q where %s was expected", h.Name, name)
	case h.Size > limit:
		return nil, fmt.Errorf("%s has %d bytes; the limit is %d", name, h.Size, limit)
	}
	content := make([]byte, h.Size)
	if _, err := io.ReadFull(r, content); err != nil {
		return nil, fmt.Errorf("the bundle is cut short in %s: %w", name, err)
	}
	return content, nil
}

// Expect returns an error that names the first field in which id differs from want, if there is one.
func (id Identity) Expect(want Identity) error {
	for _, f := range [][3]string{
		{"bundle digest", string(id.Revision), string(want.Revision)},
		{"manifest digest", string(id.Manifest), string(want.Manifest)},
		{"repository", id.Repository, want.Repository},
		{"source SHA", id.SourceSHA, want.SourceSHA},
		{"build id", id.BuildID, want.BuildID},
	} {
		if f[1] != f[2] {
			return fmt.Errorf("the bundle's %s is %q, but the deployment expects %q", f[0], f[1], f[2])
		}
	}
	return nil
}
