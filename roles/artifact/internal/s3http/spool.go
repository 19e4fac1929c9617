// This file buffers an upload until its last byte has arrived, because its S3 key is derived from its digest.

package s3http

import (
	"bytes"
	"errors"
	"io"
	"os"
)

// SpoolAbove is the size in bytes from which an upload is held on disk instead of in memory.
const SpoolAbove = 1 << 20

// Held is a buffered upload, which can be sent more than once.
type Held interface {
	io.ReaderAt
	io.Closer
}

type inMemory struct{ *bytes.Reader }

func (inMemory) Close() error { return nil }

type onDisk struct{ *os.File }

func (f onDisk) Close() error { return errors.Join(f.File.Close(), os.Remove(f.Name())) }

// Hold reads a whole upload and buffers it. It returns any error from reading it, or from writing it to the spool directory.
func Hold(upload io.Reader, spool string) (Held, error) {
	var start bytes.Buffer
	if _, err := io.CopyN(&start, upload, SpoolAbove); errors.Is(err, io.EOF) {
		return inMemory{bytes.NewReader(start.Bytes())}, nil
	} else if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(spool, 0o700); err != nil {
		return nil, err
	}
	f, err := os.CreateTemp(spool, "forgeyard-upload-*")
	if err != nil {
		return nil, err
	}
	if _, err = io.Copy(f, io.MultiReader(&start, upload)); err != nil {
		return nil, errors.Join(err, onDisk{f}.Close())
	}
	return onDisk{f}, nil
}
