// Packing a commit as a source. The files come from Git's objects, not from `git archive` or a checkout, so no
// attribute can drop or change one, and no path of the repository touches the daemon's disk.

package git

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/forgeyard/forgeyard/roles/artifact"
)

const (
	maxSubmoduleDepth = 4
	maxLinkTarget     = 1024
	maxWarnings       = 20
	lfsPointer        = "version https://git-lfs.github.com/spec/"
	zstdWindow        = 8 << 20 // the most that an agent unpacks
)

// PackOptions say what is packed besides the commit's own files.
type PackOptions struct {
	Repository string // the commit's
	Limits     artifact.Limits
	History    bool // add a .git with the commit's history and tags
	// Submodule returns the commit of a submodule that the repository parent names by url, and the submodule's own
	// name. The name is "" if the submodule may not be fetched.
	Submodule func(ctx context.Context, parent, url, commit string) (name string, c Commit, err error)
}

// Pack writes the commit's tree as a tar in zstd, with the commit's time on every file. It returns warnings about
// what a job may miss. A tree beyond the limits is an artifact.ErrLimit.
func (c Commit) Pack(ctx context.Context, o PackOptions, w io.Writer) (warnings []string, err error) {
	z, err := zstd.NewWriter(w, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(zstdWindow), zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithLowerEncoderMem(true))
	if err != nil {
		return nil, err
	}
	o.Limits = o.Limits.WithDefaults()
	p := &packer{PackOptions: o, tar: tar.NewWriter(z), time: c.Time}
	if err = p.tree(ctx, c, o.Repository, "", 0); err == nil && o.History {
		err = p.history(ctx, c)
	}
	if err == nil {
		err = p.tar.Close()
	}
	if err == nil {
		err = z.Close()
	}
	return p.warnings, err
}

type packer struct {
	PackOptions
	tar      *tar.Writer
	time     time.Time
	contents artifact.Contents
	warnings []string
}

func (p *packer) warn(format string, args ...any) {
	if len(p.warnings) < maxWarnings {
		p.warnings = append(p.warnings, fmt.Sprintf(format, args...))
	}
}

// admit refuses early what the artifact store would refuse after it has received gigabytes.
func (p *packer) admit(e entry) error {
	p.contents.Entries++
	p.contents.Bytes += e.size
	switch {
	case p.contents.Entries > p.Limits.Entries:
		return artifact.ErrLimit.Because("the commit has more than %d files", p.Limits.Entries)
	case p.contents.Bytes > p.Limits.Bytes:
		return artifact.ErrLimit.Because("the commit's files have more than %d bytes", p.Limits.Bytes)
	case e.size > p.Limits.File || len(e.path) > p.Limits.PathLen:
		return artifact.ErrLimit.Because("%.200q has more than %d bytes, or a path longer than %d", e.path, p.Limits.File, p.Limits.PathLen)
	case slices.ContainsFunc(strings.Split(e.path, "/"), func(part string) bool { return part == ".." || strings.EqualFold(part, ".git") }):
		return artifact.ErrEscape.Because("the commit has the path %.200q, which Git would not check out", e.path)
	}
	return nil
}

// tree packs a commit below the folder dir, and then its submodules.
func (p *packer) tree(ctx context.Context, c Commit, repository, dir string, depth int) error {
	submodules, urls, err := p.files(ctx, c, dir)
	if err != nil {
		return c.noteDamage(err)
	}
	for _, e := range submodules {
		at := path.Join(dir, e.path)
		if err := p.header(tar.Header{Typeflag: tar.TypeDir, Name: at + "/", Mode: 0o755}); err != nil {
			return err
		}
		name, sub, err := p.Submodule(ctx, repository, urls[e.path], e.id)
		switch {
		case err != nil:
			return fmt.Errorf("submodule %.200q: %w", at, err)
		case name == "":
			p.warn("submodule %.200q is empty: its repository is not among those of `forgeyard repo set --submodule`", at)
		case depth == maxSubmoduleDepth:
			p.warn("submodule %.200q is empty: it is nested more than %d deep", at, maxSubmoduleDepth)
		default:
			if err := p.tree(ctx, sub, name, at, depth+1); err != nil {
				return err
			}
		}
	}
	return nil
}

// files packs a commit's files and links, and returns its submodules with their URLs.
func (p *packer) files(ctx context.Context, c Commit, dir string) (submodules []entry, urls map[string]string, err error) {
	release, err := c.mirror.git.slot(ctx, "")
	if err != nil {
		return nil, nil, err
	}
	defer release()
	all, err := c.entries(ctx, p.admit)
	if err != nil {
		return nil, nil, err
	}
	var blobs []entry
	var asked bytes.Buffer
	for _, e := range all {
		if e.mode == modeSubmodule {
			submodules = append(submodules, e)
		} else {
			blobs = append(blobs, e)
			asked.WriteString(e.id + "\n")
		}
	}
	cat := c.mirror.command("cat-file", "--batch", "--buffer")
	cat.stdin = &asked
	err = cat.stream(ctx, func(r io.Reader) error {
		o := objects{bufio.NewReaderSize(r, 64<<10)}
		for _, e := range blobs {
			if err := p.blob(o, e, path.Join(dir, e.path)); err != nil {
				return err
			}
		}
		return nil
	})
	if err == nil && submodules != nil {
		urls, err = c.submoduleURLs(ctx)
	}
	return submodules, urls, err
}

// blob packs the next object as the file or link name.
func (p *packer) blob(o objects, e entry, name string) error {
	kind, size, err := o.next()
	if err != nil || kind != "blob" {
		return fmt.Errorf("%w %.200q", errLostObject, name)
	}
	start, err := o.Peek(int(min(size, maxLinkTarget)))
	if err != nil {
		return err
	}
	h, content := tar.Header{Typeflag: tar.TypeReg, Name: name, Mode: 0o644, Size: size}, io.Writer(p.tar)
	switch {
	case e.mode == modeLink:
		h, content = tar.Header{Typeflag: tar.TypeSymlink, Name: name, Mode: 0o777, Linkname: string(start)}, io.Discard
	case e.mode == modeExecutable:
		h.Mode = 0o755
	}
	if size < maxLinkTarget && bytes.HasPrefix(start, []byte(lfsPointer)) {
		p.warn("%.200q is a Git LFS pointer; jobs get the pointer, not the file", name)
	}
	if e.mode == modeLink && (size > maxLinkTarget || !artifact.LinkStaysInside(name, h.Linkname)) {
		p.warn("the link %.200q is left out: it leads out of the repository", name)
	} else if err := p.header(h); err != nil {
		return err
	}
	if _, err := io.CopyN(content, o, size); err != nil {
		return err
	}
	_, err = o.Discard(1)
	return err
}

func (p *packer) header(h tar.Header) error {
	h.ModTime = p.time
	return p.tar.WriteHeader(&h)
}
