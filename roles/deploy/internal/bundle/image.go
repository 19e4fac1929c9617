// This file handles bundles that deploy a daemon binary (an image), and the tar file that holds such a bundle's manifest together with the binary.

package bundle

import (
	"archive/tar"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
)

const (
	// MaxImage is the largest daemon binary, in bytes.
	MaxImage = 512 << 20
	// imageABI is the ABI name that marks a manifest as describing a daemon binary. No module loader has this ABI.
	imageABI   = "daemon-image/1"
	imageEntry = "image"
)

// IsImage reports whether the manifest describes a daemon binary, which is deployed one node at a time.
func (m Manifest) IsImage() bool { return m.ABI == imageABI && m.Image != "" && len(m.Modules) == 0 }

// ForImage returns the bundle that refers to a daemon binary. The binary itself is stored as a separate blob.
func ForImage(image Digest, repository, sourceSHA, toolchain string) ([]byte, error) {
	return Write(Manifest{
		Repository: repository, SourceSHA: sourceSHA, Toolchain: toolchain, ABI: imageABI, Image: image,
		Classification: Classification{Class: Structural, Reasons: []string{"it holds a daemon image"}},
	}, nil)
}

// Hash returns the digest and the size of what r yields.
func Hash(r io.Reader) (Digest, int64, error) {
	h := sha256.New()
	size, err := io.Copy(h, r)
	return DigestFromSum([sha256.Size]byte(h.Sum(nil))), size, err
}

// WriteImageFile writes a tar file that holds a manifest and the daemon binary that it describes.
func WriteImageFile(out io.Writer, m Manifest, image io.Reader, size int64) error {
	w, manifest := tar.NewWriter(out), m.Canonical()
	if err := w.WriteHeader(&tar.Header{Name: manifestEntry, Mode: 0o644, Size: int64(len(manifest)), Format: tar.FormatUSTAR}); err != nil {
		return err
	}
	if _, err := w.Write(manifest); err != nil {
		return err
	}
	if err := w.WriteHeader(&tar.Header{Name: imageEntry, Mode: 0o755, Size: size, Format: tar.FormatUSTAR}); err != nil {
		return err
	}
	_, err := io.Copy(w, image)
	return errors.Join(err, w.Close())
}

// ReadImageFile verifies a file that WriteImageFile wrote. It returns the bundle, and a reader of the daemon binary within the file. Both are nil if the
// file does not begin with the manifest of a daemon binary.
func ReadImageFile(file io.ReaderAt) (artifact []byte, image *io.SectionReader, err error) {
	in := io.NewSectionReader(file, 0, 2*MaxImage)
	r := tar.NewReader(in)
	text, err := readEntry(r, manifestEntry, MaxManifest)
	if err != nil {
		return nil, nil, nil
	}
	m, err := ParseManifest(text)
	if err != nil || !m.IsImage() {
		return nil, nil, nil
	}
	h, err := r.Next()
	if err != nil || h.Name != imageEntry || h.Size > MaxImage {
		return nil, nil, fmt.Errorf("the file does not hold a daemon image of at most %d bytes", MaxImage)
	}
	offset, _ := in.Seek(0, io.SeekCurrent) // Asking for the current offset cannot fail.
	if digest, _, err := Hash(r); err != nil || digest != m.Image {
		return nil, nil, errors.New("the bundle's daemon image is cut short, or does not match the sha256 in the manifest")
	}
	artifact, err = pack(m, nil)
	return artifact, io.NewSectionReader(file, offset, h.Size), err
}
