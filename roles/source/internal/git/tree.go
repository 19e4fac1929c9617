// This file lists the files of a commit and its submodules, and compares that list with the list of a base.

package git

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/internal/sourcebase"
)

const maxSubmoduleDepth = 4

// PackOptions controls how a commit is packed into an archive, including whether history and submodules are added.
type PackOptions struct {
	Repository string // the commit's repository
	Limits     artifact.Limits
	History    bool // add a .git with the commit's history and tags
	// Submodule returns the repository name and the commit of a submodule. The parameter parent names the
	// repository that contains the submodule. The returned name is "" if the build may not fetch the submodule.
	Submodule func(ctx context.Context, parent, url, commit string) (name string, c Commit, err error)
}

// Base is a stored source tree with its file list. Later builds send only their changes to it.
type Base struct {
	Digest model.Digest
	files  map[string]entry // by path
}

// has looks up e's path in the base. It returns the base's entry, and whether that equals e. Submodule
// commits are not compared, because unpacking a submodule's entry only creates a folder.
func (b *Base) has(e entry) (entry, bool) {
	if b == nil {
		return e, false
	}
	had := b.files[e.path]
	return had, had.mode == e.mode && (had.id == e.id || e.mode == modeSubmodule)
}

// Tree lists the files of a commit that a job receives.
type Tree struct {
	Submodules []string // the submodules whose files are included

	options  PackOptions
	parts    []part // the commit, and then its submodules
	contents artifact.Contents
	warnings []string
}

// part holds the entries of a source tree that come from one repository: either the main one or a
// submodule. Their paths are relative to the root of the whole tree.
type part struct {
	commit  Commit
	entries []entry
}

// Tree lists the commit and its submodules. If base is not nil, the objects of unchanged files are not read. If the tree
// exceeds the limits, it returns artifact.ErrLimit.
func (c Commit) Tree(ctx context.Context, o PackOptions, base *Base) (*Tree, error) {
	o.Limits = o.Limits.WithDefaults()
	t := &Tree{Submodules: []string{}, options: o}
	return t, t.add(ctx, c, base, o.Repository, "", 0)
}

// add adds the files of commit c to the tree under dir, and then does the same for the commit's submodules.
func (t *Tree) add(ctx context.Context, c Commit, base *Base, repository, dir string, depth int) error {
	own, urls, err := t.list(ctx, c, base, dir)
	if err != nil {
		return c.noteDamage(err)
	}
	t.parts = append(t.parts, part{c, own})
	for _, e := range own {
		if e.mode != modeSubmodule {
			continue
		}
		name, sub, err := t.options.Submodule(ctx, repository, urls[strings.TrimPrefix(e.path, dir+"/")], e.id)
		switch {
		case err != nil:
			return fmt.Errorf("submodule %.200q: %w", e.path, err)
		case name == "":
			t.warnings = append(t.warnings,
				fmt.Sprintf("submodule %.200q is empty: its repository is not among those of `forgeyard repo set --submodule`", e.path))
		case depth == maxSubmoduleDepth:
			t.warnings = append(t.warnings, fmt.Sprintf("submodule %.200q is empty: it is nested more than %d deep", e.path, maxSubmoduleDepth))
		default:
			t.Submodules = append(t.Submodules, name)
			if err := t.add(ctx, sub, base, name, e.path, depth+1); err != nil {
				return err
			}
		}
	}
	return nil
}

// list returns the tree entries of commit c with their sizes, without descending into submodules. It also returns the submodules' URLs.
func (t *Tree) list(ctx context.Context, c Commit, base *Base, dir string) (own []entry, urls map[string]string, err error) {
	release, err := c.mirror.git.slot(ctx, "")
	if err != nil {
		return nil, nil, err
	}
	defer release()
	if own, err = c.entries(ctx, base == nil, t.admitPath); err != nil {
		return nil, nil, err
	}
	var unsized []*entry
	for i := range own {
		e := &own[i]
		if dir != "" {
			e.path = path.Join(dir, e.path)
		}
		if had, same := base.has(*e); same {
			e.size, e.note = had.size, had.note
		} else if base != nil && e.mode != modeSubmodule {
			unsized = append(unsized, e)
		}
	}
	if err := c.measure(ctx, unsized); err != nil {
		return nil, nil, err
	}
	for _, e := range own {
		if err := t.admitSize(e); err != nil {
			return nil, nil, err
		}
	}
	if slices.ContainsFunc(own, func(e entry) bool { return e.mode == modeSubmodule }) {
		urls, err = c.submoduleURLs(ctx)
	}
	return own, urls, err
}

// admitPath and admitSize check the artifact store's limits early, so that an oversized tree is refused before gigabytes are uploaded.
func (t *Tree) admitPath(e entry) error {
	limits := t.options.Limits
	if t.contents.Entries++; t.contents.Entries > limits.Entries {
		return artifact.ErrLimit.Because("the commit has more than %d files", limits.Entries)
	}
	if len(e.path) > limits.PathLen {
		return artifact.ErrLimit.Because("%.200q has a path longer than %d bytes", e.path, limits.PathLen)
	}
	for name := range strings.SplitSeq(e.path, "/") {
		if name == ".." || strings.EqualFold(name, ".git") {
			return artifact.ErrEscape.Because("the commit has the path %.200q, which Git would not check out", e.path)
		}
	}
	return nil
}

func (t *Tree) admitSize(e entry) error {
	limits := t.options.Limits
	t.contents.Bytes += e.size
	switch {
	case t.contents.Bytes > limits.Bytes:
		return artifact.ErrLimit.Because("the commit's files have more than %d bytes", limits.Bytes)
	case e.size > limits.File:
		return artifact.ErrLimit.Because("%.200q has more than %d bytes", e.path, limits.File)
	case strings.Count(e.path, "/") >= limits.Depth:
		return artifact.ErrLimit.Because("%.200q is more than %d folders deep", e.path, limits.Depth)
	}
	return nil
}

// entries yields every entry of the tree, which the caller may change.
func (t *Tree) entries(yield func(*entry) bool) {
	for _, p := range t.parts {
		for i := range p.entries {
			if !yield(&p.entries[i]) {
				return
			}
		}
	}
}

// headerBytes is what an entry costs in an archive besides its content.
const headerBytes = 512

// Cost estimates the uncompressed size in bytes of the entries that base lacks, or of all entries if base is nil.
func (t *Tree) Cost(base *Base) (bytes int64) {
	for e := range t.entries {
		if _, same := base.has(*e); !same {
			bytes += e.size + headerBytes
		}
	}
	return bytes
}

// header returns the header for an incremental archive of t. It identifies the base, and lists the
// files to remove from the base before the changed files are added.
func (t *Tree) header(base *Base, at time.Time) sourcebase.Header {
	h, kept := sourcebase.Header{Base: base.Digest, Time: at}, make(map[string]bool, len(base.files))
	for e := range t.entries {
		_, kept[e.path] = base.has(*e)
	}
	for path := range base.files {
		if !kept[path] {
			h.Removed = append(h.Removed, path)
		}
	}
	slices.Sort(h.Removed)
	return h
}

// AsBase returns a Base that lists the tree's files. The digest identifies the stored archive that PackBase produced for this tree.
func (t *Tree) AsBase(digest model.Digest) *Base {
	b := &Base{Digest: digest, files: make(map[string]entry, t.contents.Entries)}
	for e := range t.entries {
		b.files[e.path] = *e
	}
	return b
}

// WriteListing writes the base's file list for ReadBase. The list is compressed with zstd, and has "MODE ID SIZE NOTE PATH" and a NUL for each entry.
func (t *Tree) WriteListing(w io.Writer) error {
	var text []byte
	for e := range t.entries {
		text = fmt.Appendf(text, "%s %s %d %d %s\x00", e.mode, e.id, e.size, e.note, e.path)
	}
	z, err := sourcebase.Compress(w)
	if err != nil {
		return err
	}
	if _, err := z.Write(text); err != nil {
		return err
	}
	return z.Close()
}

// ReadBase reads the compressed file list of a base source tree.
func ReadBase(digest model.Digest, listing io.Reader) (*Base, error) {
	z, err := sourcebase.Decompress(listing)
	if err != nil {
		return nil, err
	}
	defer z.Close()
	var text strings.Builder
	if _, err := io.Copy(&text, z); err != nil {
		return nil, err
	}
	b := &Base{Digest: digest, files: make(map[string]entry, strings.Count(text.String(), "\x00"))}
	for record := range strings.SplitSeq(strings.TrimSuffix(text.String(), "\x00"), "\x00") {
		f := strings.SplitN(record, " ", 5)
		if len(f) != 5 || len(f[3]) != 1 {
			return nil, fmt.Errorf("the file list of a stored base source tree has the malformed entry %.80q", record)
		}
		e := entry{mode: f[0], id: f[1], note: note(f[3][0] - '0'), path: f[4]}
		if e.size, err = strconv.ParseInt(f[2], 10, 64); err != nil {
			return nil, err
		}
		b.files[e.path] = e
	}
	return b, nil
}

// measure sets the sizes of entries.
func (c Commit) measure(ctx context.Context, entries []*entry) error {
	return c.readObjects(ctx, "--batch-check", entries, func(_ objects, e *entry, size int64) error {
		e.size = size
		return nil
	})
}

// readObjects calls read for each entry's blob. In --batch mode, the callback must consume the blob's content and the newline after it.
func (c Commit) readObjects(ctx context.Context, mode string, entries []*entry, read func(o objects, e *entry, size int64) error) error {
	if len(entries) == 0 {
		return nil
	}
	var asked bytes.Buffer
	for _, e := range entries {
		asked.WriteString(e.id + "\n")
	}
	cat := c.mirror.command("cat-file", mode, "--buffer")
	cat.stdin = &asked
	return cat.stream(ctx, func(r io.Reader) error {
		o := objects{bufio.NewReaderSize(r, 64<<10)}
		for _, e := range entries {
			kind, size, err := o.next()
			if err != nil || kind != "blob" {
				return fmt.Errorf("%w %.200q", errLostObject, e.path)
			}
			if err := read(o, e, size); err != nil {
				return err
			}
		}
		return nil
	})
}
