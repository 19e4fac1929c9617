// Package sourcebase defines the format of a source tree that is stored as the changes to an earlier tree, called the base.
//
// A base is an ordinary source archive: a tar compressed with zstd. The changes are such an archive too, but their first entry is a Header.
// That entry has a type of its own, so code that expects a whole source rejects the changes, and so does an upload.
package sourcebase

import (
	"archive/tar"
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const (
	headerType = 'B'
	fixedSize  = len(model.Digest{}) + 8
	maxHeader  = 128 << 20 // the size limit of a Header, enough for 100,000 paths of the maximum length
	window     = 8 << 20   // the largest zstd window that an agent accepts
	chunk      = 256 << 10
)

// Header names the base archive, and lists the entries to remove from it.
// It is stored as the digest, the time in Unix seconds, and paths that each end with NUL.
type Header struct {
	Base    model.Digest
	Time    time.Time // the modification time of every file from the base
	Removed []string  // the base's entries that were deleted or changed; folders have no trailing slash
}

// Write writes h as the first entry of an incremental tar archive, which holds only the changes to a base source tree.
func (h Header) Write(t *tar.Writer) error {
	content := binary.BigEndian.AppendUint64(h.Base[:], uint64(h.Time.Unix()))
	for _, path := range h.Removed {
		content = append(append(content, path...), 0)
	}
	if err := t.WriteHeader(&tar.Header{Typeflag: headerType, Name: "changes to a base", Size: int64(len(content))}); err != nil {
		return err
	}
	_, err := t.Write(content)
	return err
}

// Compress returns a zstd writer whose output agents can unpack. It favours speed, since a build waits for it.
func Compress(w io.Writer) (*zstd.Encoder, error) {
	return zstd.NewWriter(w, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(window),
		zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithLowerEncoderMem(true))
}

// Decompress returns a reader of what Compress wrote. The caller closes it.
func Decompress(r io.Reader) (*zstd.Decoder, error) {
	return zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(window),
		zstd.WithDecoderMaxMemory(2*window), zstd.WithDecoderLowmem(false))
}

// ErrWhole means that an archive is a whole source tree and not a set of changes, because it does not begin with a Header.
var ErrWhole = errors.New("the source archive is a whole tree, not a set of changes: it has no header that names a base")

// Changes is an open archive of the files that differ from a base. Its header has already been read.
type Changes struct {
	Header
	zstd *zstd.Decoder
	tar  *tar.Reader
}

// Open reads the header of an archive. The caller closes the result.
func Open(r io.Reader) (*Changes, error) {
	z, err := Decompress(r)
	if err != nil {
		return nil, err
	}
	c := &Changes{zstd: z, tar: tar.NewReader(z)}
	if c.Header, err = readHeader(c.tar); err != nil {
		z.Close()
		return nil, err
	}
	return c, nil
}

func readHeader(t *tar.Reader) (h Header, err error) {
	first, err := t.Next()
	if err != nil || first.Typeflag != headerType {
		return h, errors.Join(ErrWhole, err)
	}
	content, err := io.ReadAll(io.LimitReader(t, maxHeader))
	if err != nil {
		return h, err
	}
	if len(content) < fixedSize || first.Size > maxHeader {
		return h, artifact.ErrArchive.Because("the header of the incremental source archive is too large: %d bytes", first.Size)
	}
	h.Base = model.Digest(content)
	h.Time = time.Unix(int64(binary.BigEndian.Uint64(content[len(h.Base):])), 0)
	for path := range bytes.FieldsFuncSeq(content[fixedSize:], func(r rune) bool { return r == 0 }) {
		h.Removed = append(h.Removed, string(path))
	}
	return h, nil
}

// Close frees the decoder.
func (c *Changes) Close() { c.zstd.Close() }

// Assemble writes the whole source tree as an uncompressed tar. It reads the base and the changes to EOF before it finishes the
// tar, so that a reader that verifies a digest can report a mismatch. The code that unpacks the result must validate the entries.
func (c *Changes) Assemble(base io.Reader, w io.Writer) error {
	z, err := Decompress(base)
	if err != nil {
		return err
	}
	defer z.Close()
	removed := make(map[string]bool, len(c.Removed))
	for _, path := range c.Removed {
		removed[path] = true
	}
	buffered := bufio.NewWriterSize(w, chunk)
	whole := tar.NewWriter(buffered)
	if err := c.copyEntries(whole, tar.NewReader(z), z, removed); err != nil {
		return fmt.Errorf("base: %w", err)
	}
	return c.finish(whole, buffered)
}

// Alone writes the changed files to w as an uncompressed tar archive, without the base source tree.
func (c *Changes) Alone(w io.Writer) error {
	buffered := bufio.NewWriterSize(w, chunk)
	return c.finish(tar.NewWriter(buffered), buffered)
}

// finish writes the changed entries to the tar writer, closes it, and flushes the buffer.
func (c *Changes) finish(to *tar.Writer, buffered *bufio.Writer) error {
	if err := c.copyEntries(to, c.tar, c.zstd, nil); err != nil {
		return err
	}
	if err := to.Close(); err != nil {
		return err
	}
	return buffered.Flush()
}

// copyEntries copies all tar entries except the removed ones. It then drains `rest`, which is the tar reader's underlying stream.
func (c *Changes) copyEntries(to *tar.Writer, from *tar.Reader, rest io.Reader, removed map[string]bool) error {
	buffer := make([]byte, chunk)
	for {
		h, err := from.Next()
		if err == io.EOF {
			_, err = io.Copy(io.Discard, rest)
			return err
		}
		if err != nil {
			return err
		}
		if removed[strings.TrimSuffix(h.Name, "/")] {
			continue
		}
		if err := to.WriteHeader(&tar.Header{
			Typeflag: h.Typeflag, Name: h.Name, Linkname: h.Linkname, Mode: h.Mode, Size: h.Size, ModTime: c.Time,
		}); err != nil {
			return err
		}
		if _, err := io.CopyBuffer(to, from, buffer); err != nil {
			return err
		}
	}
}

// Pipe connects the output of the function write to the input of the function read, and waits for both.
// An error from write takes precedence, because read then sees only a truncated stream.
func Pipe(write func(io.Writer) error, read func(io.Reader) error) error {
	r, w := io.Pipe()
	var failed error
	writer := tasks.Children{Abort: func(err error) { w.CloseWithError(err) }}
	writer.Go(func() { // This goroutine exits when the pipe is closed.
		failed = write(w)
		w.CloseWithError(failed)
	})
	defer r.Close() // Close the pipe even if the function read panics.
	err := read(bufio.NewReaderSize(r, chunk))
	r.Close()
	writer.Wait()
	if failed != nil && !errors.Is(failed, io.ErrClosedPipe) {
		return failed
	}
	return err
}
