// This file packs a commit's files into a source archive. It reads Git's objects directly, instead of using `git archive` or a checkout.
// That way .gitattributes cannot drop or change a file, and no file name from the repository is ever created on the daemon's disk.

package git

import (
	"archive/tar"
	"bytes"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/internal/sourcebase"
)

const (
	maxLinkTarget = 1024
	maxWarnings   = 20
	lfsPointer    = "version https://git-lfs.github.com/spec/"
)

// note is the kind of warning that packing a file has produced. The values are stored in the file listings of base archives, so they must not change.
type note uint8

const (
	notePointer note = 1 // a Git LFS pointer
	noteLeftOut note = 2 // a symlink that points out of the tree, and is left out
)

// Warnings describes the files that a job may find missing, such as Git LFS content. The list is complete once the tree is packed.
func (t *Tree) Warnings() (all []string) {
	for e := range t.entries {
		switch {
		case len(all) == maxWarnings:
		case e.note == notePointer:
			all = append(all, fmt.Sprintf("%.200q is a Git LFS pointer; jobs get the pointer, not the file", e.path))
		case e.note == noteLeftOut:
			all = append(all, fmt.Sprintf("the link %.200q is left out: it leads out of the repository", e.path))
		}
	}
	all = append(all, t.warnings...)
	return all[:min(len(all), maxWarnings)]
}

// Pack writes a job's source tree as a zstd-compressed tar archive. Every file gets the commit's time.
// If base is not nil, Pack writes only the changes relative to it.
func (t *Tree) Pack(ctx context.Context, base *Base, w io.Writer) error {
	return t.pack(ctx, base, t.options.History, w)
}

// PackBase writes the whole tree as a base for later builds. It omits the .git history, which would differ at every commit.
func (t *Tree) PackBase(ctx context.Context, w io.Writer) error { return t.pack(ctx, nil, false, w) }

func (t *Tree) pack(ctx context.Context, base *Base, history bool, w io.Writer) error {
	z, err := sourcebase.Compress(w)
	if err != nil {
		return err
	}
	top := t.parts[0].commit
	p := &packer{tar: tar.NewWriter(z), time: top.Time, buffer: make([]byte, 64<<10)}
	if base != nil {
		err = t.header(base, top.Time).Write(p.tar)
	}
	for i := 0; i < len(t.parts) && err == nil; i++ {
		err = t.parts[i].commit.noteDamage(p.part(ctx, t.parts[i], base))
	}
	if err == nil && history {
		err = p.history(ctx, top)
	}
	if err == nil {
		err = p.tar.Close()
	}
	if err == nil {
		err = z.Close()
	}
	return err
}

type packer struct {
	tar    *tar.Writer
	time   time.Time
	buffer []byte
}

// part adds the files of one commit or submodule to the archive. It skips files that are unchanged from the given base.
func (p *packer) part(ctx context.Context, of part, base *Base) error {
	var blobs []*entry
	for i, e := range of.entries {
		switch _, same := base.has(e); {
		case same:
		case e.mode != modeSubmodule:
			blobs = append(blobs, &of.entries[i])
		default:
			if err := p.header(tar.Header{Typeflag: tar.TypeDir, Name: e.path + "/", Mode: 0o755}); err != nil {
				return err
			}
		}
	}
	release, err := of.commit.mirror.git.slot(ctx, "")
	if err != nil {
		return err
	}
	defer release()
	return of.commit.readObjects(ctx, "--batch", blobs, p.blob)
}

// blob adds the next Git object to the archive, as a regular file or a symbolic link.
func (p *packer) blob(o objects, e *entry, size int64) error {
	start, err := o.Peek(int(min(size, maxLinkTarget)))
	if err != nil {
		return err
	}
	h, content := tar.Header{Typeflag: tar.TypeReg, Name: e.path, Mode: 0o644, Size: size}, io.Writer(p.tar)
	switch {
	case e.mode == modeLink:
		h, content = tar.Header{Typeflag: tar.TypeSymlink, Name: e.path, Mode: 0o777, Linkname: string(start)}, io.Discard
	case e.mode == modeExecutable:
		h.Mode = 0o755
	}
	if size < maxLinkTarget && bytes.HasPrefix(start, []byte(lfsPointer)) {
		e.note = notePointer
	}
	if e.mode == modeLink && (size > maxLinkTarget || !artifact.LinkStaysInside(e.path, h.Linkname)) {
		e.note = noteLeftOut
	} else if err := p.header(h); err != nil {
		return err
	}
	if _, err := io.CopyBuffer(content, io.LimitReader(o, size), p.buffer); err != nil {
		return err
	}
	_, err = o.Discard(1) // Skip the newline after the content. That fails if the content was cut short.
	return err
}

func (p *packer) header(h tar.Header) error {
	h.ModTime = p.time
	return p.tar.WriteHeader(&h)
}
