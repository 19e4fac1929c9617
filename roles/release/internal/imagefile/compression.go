// This file handles the compression of archives and layers.

package imagefile

import (
	"bufio"
	"compress/bzip2"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"

	artifact "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

// MaxWindow is the largest window of a zstd stream, in bytes. The decoder allocates that much.
const MaxWindow = 128 << 20

// maxUncompressed is the maximum size of an archive or a layer after decompression, in bytes.
const maxUncompressed = 64 << 30

var errUncompressed = fmt.Errorf("it expands to more than %d GiB", maxUncompressed>>30)

// compressionOf returns the suffix of a media type, such as "+gzip", or "" for uncompressed bytes.
func compressionOf(r *bufio.Reader) string {
	head, _ := r.Peek(10) // Ignore a read error, because the caller's next read returns it again.
	for suffix, magic := range map[string]string{"+gzip": "\x1f\x8b", "+zstd": "\x28\xb5\x2f\xfd", "+xz": "\xfd7zXZ\x00", "+zip": "PK\x03\x04"} {
		if strings.HasPrefix(string(head), magic) {
			return suffix
		}
	}
	// Check more than the prefix, because a tar file may begin with a file name such as "BZh".
	if strings.HasPrefix(string(head), "BZh") && strings.HasSuffix(string(head), "1AY&SY") {
		return "+bzip2"
	}
	return ""
}

// compressionOfType returns the compression that a layer's media type names, in either OCI's or Docker's spelling.
func compressionOfType(mediaType string) string {
	for _, name := range []string{"gzip", "zstd"} {
		if strings.HasSuffix(mediaType, name) {
			return "+" + name
		}
	}
	return ""
}

func decompress(in *bufio.Reader) (io.ReadCloser, error) {
	switch suffix := compressionOf(in); suffix {
	case "":
		return io.NopCloser(in), nil
	case "+gzip":
		return gzip.NewReader(in)
	case "+bzip2":
		return io.NopCloser(bzip2.NewReader(in)), nil
	case "+zstd":
		z, err := zstd.NewReader(in, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(MaxWindow))
		if err != nil {
			return nil, err
		}
		return z.IOReadCloser(), nil
	default:
		return nil, fmt.Errorf("the archive is compressed with %s; unpack it first, or use gzip, zstd or bzip2", suffix[1:])
	}
}

// VerifyLayer checks that a layer's stored bytes use its declared compression, and that they decompress to its DiffID.
func VerifyLayer(layer model.Layer, stored io.Reader) error {
	in, sum := bufio.NewReaderSize(stored, 256<<10), sha256.New()
	compression := compressionOf(in)
	plain, err := decompress(in)
	if err != nil {
		return err
	}
	defer plain.Close()
	switch _, err := io.Copy(sum, &countingReader{Reader: plain}); {
	case err != nil:
		return err
	case compression != compressionOfType(layer.MediaType):
		return errors.New("the layer's compression differs from what its manifest states")
	case artifact.Digest(sum.Sum(nil)) != layer.DiffID:
		return errors.New("the layer's content does not match its digest in the image's configuration")
	}
	return nil
}

// GzipDiffID returns the digest of a gzip-compressed layer's uncompressed content. It returns the zero digest if the data is not
// valid gzip, or expands to 8 GiB or more. Other formats are not supported, because they would need too much memory for each upload.
func GzipDiffID(stored io.Reader) artifact.Digest {
	const limit = 8 << 30
	plain, err := gzip.NewReader(bufio.NewReaderSize(stored, 256<<10))
	if err != nil {
		return artifact.Digest{}
	}
	sum := sha256.New()
	if n, err := io.Copy(sum, io.LimitReader(plain, limit)); err != nil || n == limit {
		return artifact.Digest{}
	}
	return artifact.Digest(sum.Sum(nil))
}

// IsGzipOf reports whether a layer is declared as gzip and has the given diffID, as
// computed by GzipDiffID. If so, VerifyLayer would accept it.
func IsGzipOf(layer model.Layer, diffID artifact.Digest) bool {
	return layer.DiffID == diffID && compressionOfType(layer.MediaType) == "+gzip"
}
