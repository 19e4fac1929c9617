// This file unpacks a tar archive from an application's release. It uses the artifact store's unpacker, which guarantees that nothing
// is written outside the target folder. That unpacker rejects some entries that ordinary tar creates, so those are converted first.

package staging

import (
	"archive/tar"
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"

	"github.com/klauspost/compress/zstd"

	"github.com/forgeyard/forgeyard/roles/artifact"
)

// maxOuterLinks limits the number of symlinks that point outside the unpacked tree. Such symlinks are held in memory until unpacking is done.
const maxOuterLinks = 10_000

// pipeBuffer lets decompressing and writing overlap, and avoids a goroutine switch for each header.
const pipeBuffer = 256 << 10

func unpackFile(ctx context.Context, file, tree string, limits artifact.Limits) error {
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()
	in := bufio.NewReader(f)
	var r io.Reader = in
	// Detect compression from the content, because `tar cf x.tar.gz` does not compress. A file that is too short to peek at fails later as an invalid tar.
	switch magic, _ := in.Peek(4); {
	case bytes.HasPrefix(magic, []byte{0x1f, 0x8b}):
		if r, err = gzip.NewReader(in); err != nil {
			return err
		}
	case bytes.Equal(magic, []byte{0x28, 0xb5, 0x2f, 0xfd}), len(magic) == 4 && bytes.HasSuffix(magic, []byte{0x2a, 0x4d, 0x18}):
		z, err := zstd.NewReader(in, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(128<<20)) // the same limits as `zstd -d`
		if err != nil {
			return err
		}
		defer z.Close()
		r = z
	case len(magic) == 0:
		return errors.New("the file is empty")
	}
	adapted, w := io.Pipe()
	outer, done := map[string]string{}, make(chan struct{})
	go func() {
		defer close(done)
		buffered := bufio.NewWriterSize(w, pipeBuffer)
		err := adapt(tar.NewReader(r), tar.NewWriter(buffered), outer)
		if err == nil {
			err = buffered.Flush()
		}
		w.CloseWithError(err)
	}()
	_, err = artifact.Unpack(ctx, bufio.NewReaderSize(adapted, pipeBuffer), tree, limits)
	_ = adapted.Close()
	<-done
	if err != nil {
		return err
	}
	return linkOutwards(tree, outer)
}

// adapt copies a tar archive into a form that the unpacker accepts. It drops setuid, setgid and sticky bits, skips pipes and devices, and expands
// sparse files. It also skips symlinks that point outside the tree, such as a Python virtualenv's interpreter, but records them in the map "outer".
func adapt(in *tar.Reader, out *tar.Writer, outer map[string]string) error {
	buffer := make([]byte, 32<<10)
	for {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return out.Close()
		} else if err != nil && !errors.Is(err, tar.ErrInsecurePath) { // An insecure path is not an error here, because the unpacker validates paths.
			return err
		}
		plain := &tar.Header{Typeflag: h.Typeflag, Name: h.Name, Linkname: h.Linkname, Mode: h.Mode & 0o777, ModTime: h.ModTime}
		name := path.Clean(h.Name)
		if target, isOuter := outer[path.Clean(h.Linkname)]; h.Typeflag == tar.TypeLink && isOuter {
			plain.Typeflag, plain.Linkname = tar.TypeSymlink, target
		}
		switch plain.Typeflag {
		case tar.TypeFifo, tar.TypeChar, tar.TypeBlock, tar.TypeXGlobalHeader:
			continue
		case tar.TypeReg, tar.TypeGNUSparse:
			plain.Typeflag, plain.Size = tar.TypeReg, h.Size
		case tar.TypeSymlink:
			if !artifact.LinkStaysInside(name, plain.Linkname) {
				outer[name] = plain.Linkname
				if len(outer) > maxOuterLinks || len(name)+len(plain.Linkname) > 8192 {
					return fmt.Errorf("the archive has more than %d symbolic links that point outside it, or one such link is too long", maxOuterLinks)
				}
				continue
			}
		}
		if err := out.WriteHeader(plain); err != nil {
			return err
		}
		if _, err := io.CopyBuffer(out, io.LimitReader(in, plain.Size), buffer); err != nil {
			return err
		}
	}
}

// linkOutwards creates the symlinks that point out of the tree. It runs after all files are written, so no file can have been written through such a symlink.
func linkOutwards(tree string, links map[string]string) error {
	root, err := os.OpenRoot(tree)
	if err != nil {
		return err
	}
	defer root.Close()
	for name, target := range links {
		if err = root.MkdirAll(path.Dir(name), 0o755); err == nil {
			err = root.Symlink(target, name)
		}
		if err != nil {
			return fmt.Errorf("the archive's symbolic link %.200q leads out of the tree, so no other entry may have that path or a path below it: %w",
				name, err)
		}
	}
	return nil
}
