// This file unpacks untrusted archives.

package tarball

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"time"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/sys/unix"
)

// Memory that decompression may use, in bytes.
const (
	maxWindow = 8 << 20
	MaxDecode = 16 << 20
)

// Unpack extracts the archive into dest, which must be missing or empty. It reads r to its end, so that a blob is
// verified before Unpack succeeds.
//
// It rejects paths and links that leave the tree or pass through a link, entries other than files, directories and
// links, privileged mode bits, a path that appears with two types, and anything that exceeds the limits. The error is
// one of the FY-TAR errors, and names the entry. After an error dest is empty or missing, as it was before.
func Unpack(ctx context.Context, r io.Reader, dest string, limits Limits) (Contents, error) {
	made, err := prepare(dest)
	if err != nil {
		return Contents{}, err
	}
	root, err := os.OpenRoot(dest)
	if err != nil {
		return Contents{}, fmt.Errorf("unpack: %w", err)
	}
	u := &unpacker{root: root, began: time.Now().Add(-clockTick), buffer: make([]byte, 128<<10)}
	contents, err := scan(ctx, r, limits, u.write)
	u.leave()
	if err != nil {
		err = errors.Join(err, empty(root))
	}
	err = errors.Join(err, root.Close())
	if err != nil && made {
		err = errors.Join(err, os.Remove(dest))
	}
	return contents, err
}

// UnpackZstd is like Unpack, for an archive that PackZstd wrote.
func UnpackZstd(ctx context.Context, r io.Reader, dest string, limits Limits) (Contents, error) {
	z, err := decompress(r)
	if err != nil {
		return Contents{}, err
	}
	defer z.Close()
	return Unpack(ctx, z, dest, limits)
}

// InspectZstd validates an archive as UnpackZstd would, and writes nothing.
func InspectZstd(ctx context.Context, r io.Reader, limits Limits) (Contents, error) {
	z, err := decompress(r)
	if err != nil {
		return Contents{}, err
	}
	defer z.Close()
	return Inspect(ctx, z, limits)
}

// Inspect validates an archive as Unpack would, and writes nothing.
func Inspect(ctx context.Context, r io.Reader, limits Limits) (Contents, error) {
	return scan(ctx, r, limits, func(entry, io.Reader) error { return nil })
}

func decompress(r io.Reader) (*zstd.Decoder, error) {
	z, err := zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxWindow), zstd.WithDecoderMaxMemory(MaxDecode))
	if err != nil {
		return nil, fmt.Errorf("unpack: %w", err)
	}
	return z, nil
}

// prepare creates the directory dest. If dest already exists, it must be empty.
func prepare(dest string) (made bool, err error) {
	err = os.Mkdir(dest, 0o755)
	if err == nil || !errors.Is(err, fs.ErrExist) {
		return err == nil, err
	}
	held, err := os.ReadDir(dest)
	if err != nil {
		return false, fmt.Errorf("unpack: %w", err)
	}
	if len(held) > 0 {
		return false, ErrDestination.Because("%s is not empty: it contains %q", dest, held[0].Name())
	}
	return false, nil
}

func empty(root *os.Root) error {
	held, err := fs.ReadDir(root.FS(), ".")
	for _, e := range held {
		err = errors.Join(err, root.RemoveAll(e.Name()))
	}
	return err
}

// scan reads an archive to the end of r and calls fn for each valid entry.
func scan(ctx context.Context, r io.Reader, limits Limits, fn func(entry, io.Reader) error) (Contents, error) {
	rules := newRules(limits)
	in := &bounded{ctx: ctx, r: r, left: rules.limits.raw()}
	t := tar.NewReader(in)
	for {
		h, err := t.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		// Ignore the tar reader's own verdict that a path is unsafe, because rules.admit checks every path below.
		if err != nil && !errors.Is(err, tar.ErrInsecurePath) {
			return Contents{}, in.explain(err)
		}
		e, skip, err := rules.admit(h)
		if err != nil {
			return Contents{}, err
		}
		if skip {
			continue
		}
		if err := fn(e, t); err != nil {
			return Contents{}, in.explain(err)
		}
	}
	if _, err := io.Copy(io.Discard, in); err != nil {
		return Contents{}, in.explain(err)
	}
	if in.left == rules.limits.raw() {
		return Contents{}, ErrArchive.Because("the archive cannot be read: it is empty, and has no end-of-archive marker")
	}
	return rules.contents, nil
}

// bounded is a reader that stops after the largest size that a valid archive can have, whatever an entry's header claims. It remembers why reading failed.
type bounded struct {
	ctx  context.Context
	r    io.Reader
	left int64
	err  error
}

func (b *bounded) Read(p []byte) (int, error) {
	if b.err != nil {
		return 0, b.err
	}
	n, err := b.r.Read(p)
	b.left -= int64(n)
	switch {
	case b.ctx.Err() != nil:
		b.err = b.ctx.Err()
	case b.left < 0:
		b.err = ErrLimit.Because("the archive is larger than the limits on its entries allow")
	case err != nil && !errors.Is(err, io.EOF):
		b.err = err
	default:
		return n, err
	}
	return 0, b.err
}

// explain returns the underlying read error, if there was one, in preference to the tar reader's error.
func (b *bounded) explain(err error) error {
	var local *writeError
	switch {
	case b.err != nil:
		err = b.err
	case errors.As(err, &local):
		return local.err
	}
	if isOwn(err) || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	return ErrArchive.Because("the archive cannot be read: %v", err)
}

// clockTick is how far the kernel's coarse clock for file times may lag. A file that is written right after
// unpacking must not look older than the unpacked ones.
const clockTick = 10 * time.Millisecond

// unpacker writes an archive's entries below a root directory, which no path can escape.
type unpacker struct {
	root   *os.Root
	began  time.Time
	buffer []byte

	// The directory of the last entry stays open. Opening it from the root for each entry would cost more than writing the entry.
	dir     *os.File
	dirPath string
}

// enter opens a directory, and makes it if it is missing.
func (u *unpacker) enter(dir string) (err error) {
	if u.dir != nil && u.dirPath == dir {
		return nil
	}
	u.leave()
	if u.dir, err = u.root.Open(dir); errors.Is(err, fs.ErrNotExist) {
		if err = u.root.MkdirAll(dir, 0o755); err == nil {
			u.dir, err = u.root.Open(dir)
		}
	}
	u.dirPath = dir
	return err
}

func (u *unpacker) leave() {
	if u.dir != nil {
		_ = u.dir.Close() // Closing a directory cannot lose data.
		u.dir = nil
	}
}

// writeError marks an error from the destination file system during unpacking.
type writeError struct{ err error }

func (e *writeError) Error() string { return e.err.Error() }
func (e *writeError) Unwrap() error { return e.err }

func (u *unpacker) write(e entry, r io.Reader) error {
	err := u.place(e, r)
	var path *fs.PathError
	var link *os.LinkError
	if errors.As(err, &path) || errors.As(err, &link) {
		return &writeError{fmt.Errorf("unpack %q: %w", shown(e.path), err)}
	}
	return err
}

func (u *unpacker) place(e entry, r io.Reader) error {
	if e.kind == directory {
		return u.root.MkdirAll(e.path, e.mode)
	}
	if err := u.enter(path.Dir(e.path)); err != nil {
		return err
	}
	if e.again {
		if err := u.root.Remove(e.path); err != nil {
			return err
		}
	}
	switch {
	case e.hard:
		return u.root.Link(e.target, e.path)
	case e.kind == symlink:
		return u.root.Symlink(e.target, e.path)
	}
	return u.file(e, r)
}

func (u *unpacker) file(e entry, r io.Reader) error {
	// This cannot follow a symlink, because the name has only one path component and O_EXCL requires a new
	// file. Use raw system calls, because package os would make twice as many.
	dir, name := int(u.dir.Fd()), path.Base(e.path)
	var fd int
	err := uninterrupted("open", name, func() (err error) {
		fd, err = unix.Openat(dir, name, unix.O_CREAT|unix.O_EXCL|unix.O_WRONLY|unix.O_CLOEXEC, uint32(e.mode))
		return err
	})
	if err != nil {
		return err
	}
	f := os.NewFile(uintptr(fd), name)
	_, err = io.CopyBuffer(struct{ io.Writer }{f}, r, u.buffer) // Hide the file's ReadFrom, which would allocate another buffer.
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	// If the modification time is missing or in the future, use the time at which unpacking began. One common time
	// keeps make(1) from seeing files that were unpacked later as newer. A future time would make it rebuild endlessly.
	if e.time.Unix() <= 0 || e.time.After(u.began) {
		e.time = u.began
	}
	times := []unix.Timespec{unix.NsecToTimespec(u.began.UnixNano()), unix.NsecToTimespec(e.time.UnixNano())}
	return uninterrupted("chtimes", name, func() error { return unix.UtimesNanoAt(dir, name, times, unix.AT_SYMLINK_NOFOLLOW) })
}

// uninterrupted repeats a system call that a signal has interrupted.
func uninterrupted(op, name string, call func() error) error {
	for {
		if err := call(); err == nil {
			return nil
		} else if err != unix.EINTR {
			return &fs.PathError{Op: op, Path: name, Err: err}
		}
	}
}
