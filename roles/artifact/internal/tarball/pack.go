// This file packs a directory: the same tree always gives the same bytes.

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
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/klauspost/compress/zstd"
)

// Packed reports what Pack wrote and what it left out.
type Packed struct {
	Contents
	Skipped  []string // links that lead out of the tree, devices, pipes and sockets
	Dangling []string // packed symlinks whose targets exist but were not packed
}

// PackOptions select what PackTree packs. The zero value packs as Pack does.
type PackOptions struct {
	Paths  []string // the paths to pack, relative to the root; if empty, the whole tree is packed
	Limits Limits
	Modes  bool // keep permission bits, except write permission for group and others
	Times  bool // keep the modification times of files, so that make(1) can tell what is out of date
	Git    bool // keep entries named .git
	// Exclude is called for each entry below Paths, a directory before its contents. It may be nil.
	Exclude func(name string, dir bool) (bool, error)
}

// Pack writes a tar of the given paths below root, or of all of root if there are none. Names are sorted, and times and
// owners are zero. Modes are 0755 for directories and executables, and 0644 otherwise. It leaves out entries named
// .git, and those that it lists in Packed.Skipped. Unpack accepts every tree that Pack accepts with the same limits.
//
// Pack returns ErrLimit, ErrEscape for a path outside root, or an error from the file system or from w.
func Pack(ctx context.Context, root string, paths []string, limits Limits, w io.Writer) (Packed, error) {
	return pack(ctx, root, PackOptions{Paths: paths, Limits: limits}, w)
}

func pack(ctx context.Context, root string, o PackOptions, w io.Writer) (Packed, error) {
	r, err := os.OpenRoot(root)
	if err != nil {
		return Packed{}, fmt.Errorf("pack: %w", err)
	}
	defer r.Close()
	p := &packer{ctx: ctx, root: r, tar: tar.NewWriter(w), rules: newRules(o.Limits), options: o}
	paths := o.Paths
	if len(paths) == 0 {
		paths = []string{"."}
	}
	for _, one := range minimal(paths) {
		if err := p.add(one); err != nil {
			return Packed{}, fmt.Errorf("pack: %w", err)
		}
	}
	if err := p.tar.Close(); err != nil {
		return Packed{}, fmt.Errorf("pack: %w", err)
	}
	return Packed{Contents: p.rules.contents, Skipped: p.skipped, Dangling: p.dangling()}, nil
}

// PackZstd is like Pack, but compresses the tar as one zstd frame, which is how trees are stored. The
// same tree gives the same bytes as long as Forgeyard's binary is the same.
func PackZstd(ctx context.Context, root string, paths []string, limits Limits, w io.Writer) (Packed, error) {
	return PackTree(ctx, root, PackOptions{Paths: paths, Limits: limits}, w)
}

// PackTree is like PackZstd, but takes options.
func PackTree(ctx context.Context, root string, o PackOptions, w io.Writer) (Packed, error) {
	z, err := zstd.NewWriter(w, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(maxWindow))
	if err != nil {
		return Packed{}, fmt.Errorf("pack: %w", err)
	}
	p, err := pack(ctx, root, o, z)
	if closed := z.Close(); err == nil && closed != nil {
		err = fmt.Errorf("pack: %w", closed)
	}
	return p, err
}

// minimal cleans and sorts the paths. It drops duplicates, and each path that lies inside another one of them.
func minimal(paths []string) []string {
	var clean []string
	for _, p := range paths {
		clean = append(clean, path.Clean(p))
	}
	slices.SortFunc(clean, comparePaths)
	var kept []string
	for _, p := range clean {
		if len(kept) > 0 {
			if last := kept[len(kept)-1]; last == "." || p == last || strings.HasPrefix(p, last+"/") {
				continue
			}
		}
		kept = append(kept, p)
	}
	return kept
}

// comparePaths compares two paths component by component, so that a directory is directly followed by its contents, as in a walk of the tree.
func comparePaths(a, b string) int {
	if a == "." || b == "." {
		return len(strings.TrimPrefix(a, ".")) - len(strings.TrimPrefix(b, "."))
	}
	return slices.Compare(strings.Split(a, "/"), strings.Split(b, "/"))
}

type packer struct {
	ctx     context.Context
	root    *os.Root
	tar     *tar.Writer
	rules   *rules
	options PackOptions
	skipped []string
	links   []link
}

type link struct{ name, target string }

// dangling lists the packed symbolic links whose targets exist in the tree but were not packed.
func (p *packer) dangling() (names []string) {
	for _, l := range p.links {
		to := path.Join(path.Dir(l.name), l.target)
		known := to
		for known != "." && p.rules.seen[known] == 0 {
			known = path.Dir(known)
		}
		if known == to || p.rules.seen[known] == symlink {
			continue
		}
		if _, err := p.root.Lstat(to); err == nil {
			names = append(names, l.name)
		}
	}
	return names
}

// add packs a path and everything below it. It first packs any parent directories that are not packed yet.
func (p *packer) add(top string) error {
	if !filepath.IsLocal(top) {
		return ErrEscape.Because("%q is not inside the directory to pack", shown(top))
	}
	for i := range len(top) {
		if above := top[:i]; top[i] == '/' && p.rules.seen[above] == 0 {
			info, err := p.root.Lstat(above)
			if err != nil {
				return err
			}
			if !info.IsDir() {
				return ErrEscape.Because("%q passes through %q, which is not a directory", shown(top), shown(above))
			}
			if err := p.entry(above, info); err != nil {
				return err
			}
		}
	}
	return p.walk(top)
}

// walk packs an entry and what is below it. It avoids io/fs, which refuses names that are not UTF-8.
func (p *packer) walk(name string) error {
	info, err := p.root.Lstat(name)
	if err != nil {
		return err
	}
	if name != "." {
		if err := p.entry(name, info); err != nil || !info.IsDir() {
			return err
		}
	}
	dir, err := p.root.OpenFile(name, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	held, err := dir.ReadDir(-1)
	if err = errors.Join(err, dir.Close()); err != nil {
		return err
	}
	slices.SortFunc(held, func(a, b fs.DirEntry) int { return strings.Compare(a.Name(), b.Name()) })
	for _, e := range held {
		below := path.Join(name, e.Name())
		excluded, err := p.excludes(below, e)
		if err == nil && !excluded {
			err = p.walk(below)
		}
		if err != nil {
			return err
		}
	}
	return p.ctx.Err()
}

func (p *packer) excludes(name string, e fs.DirEntry) (bool, error) {
	switch {
	case e.Name() == ".git" && !p.options.Git:
		return true, nil
	case p.options.Exclude == nil:
		return false, nil
	}
	return p.options.Exclude(name, e.IsDir())
}

func (p *packer) entry(name string, info fs.FileInfo) error {
	h := &tar.Header{Name: name, Mode: 0o644, ModTime: time.Unix(0, 0)}
	switch mode := info.Mode(); {
	case mode.IsDir():
		h.Typeflag, h.Name, h.Mode = tar.TypeDir, name+"/", 0o755
		if p.options.Modes {
			h.Mode = int64(directoryMode(mode))
		}
	case mode.IsRegular():
		return p.file(h)
	case mode.Type() == fs.ModeSymlink:
		target, err := p.root.Readlink(name)
		if err != nil {
			return err
		}
		if !Inside(name, target) {
			p.skipped = append(p.skipped, name)
			return nil
		}
		h.Typeflag, h.Linkname, h.Mode = tar.TypeSymlink, target, 0o777
		p.links = append(p.links, link{name, target})
	default:
		p.skipped = append(p.skipped, name)
		return nil
	}
	return p.header(h)
}

// file packs a regular file using the metadata of the opened file, which may have changed since the walk.
func (p *packer) file(h *tar.Header) error {
	// Open without blocking, in case the file has been replaced by a named pipe, which would wait for a writer.
	f, err := p.root.OpenFile(h.Name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return fmt.Errorf("%s changed while it was packed", h.Name)
	}
	h.Typeflag, h.Size = tar.TypeReg, info.Size()
	if info.Mode()&0o111 != 0 {
		h.Mode = 0o755
	}
	if p.options.Modes {
		h.Mode = int64(fileMode(info.Mode()))
	}
	if p.options.Times {
		h.ModTime, h.Format = info.ModTime(), tar.FormatPAX // Use the PAX format, because the other tar formats round times to seconds.
	}
	if err := p.header(h); err != nil {
		return err
	}
	if _, err := io.CopyN(p.tar, f, h.Size); errors.Is(err, io.EOF) {
		return fmt.Errorf("%s became shorter while it was packed", h.Name)
	} else if err != nil {
		return err
	}
	return p.ctx.Err()
}

func (p *packer) header(h *tar.Header) error {
	if _, _, err := p.rules.admit(h); err != nil {
		return err
	}
	return p.tar.WriteHeader(h)
}
