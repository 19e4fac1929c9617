// This file defines the size limits of an archive, and the rules that each of its entries must satisfy.

package tarball

import (
	"archive/tar"
	"io/fs"
	"path"
	"strings"
	"time"
)

// Limits holds the size limits of an archive. A zero field takes its default.
type Limits struct {
	Entries int   // files, directories (including implied ones) and links; defaults to 100,000
	Bytes   int64 // the total unpacked size; defaults to 4 GiB
	File    int64 // the unpacked size of one file; defaults to 2 GiB
	Depth   int   // the components of a path; defaults to 64
	PathLen int   // the bytes of a path; defaults to 1024
}

// WithDefaults returns the limits with each zero field set to its default.
func (l Limits) WithDefaults() Limits {
	if l.Entries <= 0 {
		l.Entries = 100_000
	}
	if l.Bytes <= 0 {
		l.Bytes = 4 << 30
	}
	if l.File <= 0 {
		l.File = 2 << 30
	}
	if l.Depth <= 0 {
		l.Depth = 64
	}
	if l.PathLen <= 0 {
		l.PathLen = 1024
	}
	return l
}

// raw returns the largest size in bytes that a tar stream can have without exceeding l. It includes the overhead of headers, long names and padding.
func (l Limits) raw() int64 {
	perEntry := int64(8<<10 + 2*l.PathLen)
	return l.Bytes + int64(l.Entries)*perEntry + 1<<20
}

// maxName is the file systems' limit on the length of one path component, in bytes.
const maxName = 255

// kind is the type of an archive's entry.
type kind uint8

const (
	directory kind = 1
	file      kind = 2
	symlink   kind = 3
)

func (k kind) String() string { return [...]string{"", "directory", "file", "symbolic link"}[k] }

// Contents counts what an archive holds.
type Contents struct {
	Entries int   // files, directories and links
	Bytes   int64 // the total unpacked size of the files
}

// rules validates the entries of one archive in order, without using the file system. An accepted entry stays inside
// the destination, no matter which program later follows its links.
//
// A symbolic link's target may have ".." only at its start, and no more of them than its directory is deep. No
// entry may lie below a link. So every link starts in a real directory, goes up only through real directories
// within the tree, and then goes down through names that obey the same rules.
type rules struct {
	limits   Limits
	seen     map[string]kind
	contents Contents
}

func newRules(l Limits) *rules {
	return &rules{limits: l.WithDefaults(), seen: map[string]kind{}}
}

// entry is a tar header that has passed validation.
type entry struct {
	path   string // relative, clean, never "."
	kind   kind
	target string // a link's target; for a hard link, the path of an earlier file
	hard   bool
	mode   fs.FileMode
	time   time.Time // a file's modification time
	size   int64
	again  bool // whether an earlier entry had the same path and kind
}

// fileMode and directoryMode sanitize an archive entry's permission bits. The owner always gets read
// access to a file and full access to a directory. Group and others never get write access.
func fileMode(m fs.FileMode) fs.FileMode      { return m&0o755 | 0o400 }
func directoryMode(m fs.FileMode) fs.FileMode { return m&0o755 | 0o700 }

// admit validates a header. skip is true if the header does not describe an entry to unpack.
func (r *rules) admit(h *tar.Header) (e entry, skip bool, err error) {
	if h.Typeflag == tar.TypeXGlobalHeader {
		return entry{}, true, r.count(h.Name, 0)
	}
	if e.path, err = r.cleanPath(h.Name); err != nil {
		return entry{}, false, err
	}
	if h.Mode&0o7000 != 0 {
		return entry{}, false, ErrPrivileged.Because("entry %q carries setuid, setgid or sticky bits", shown(h.Name))
	}
	if err := r.classify(h, &e); err != nil {
		return entry{}, false, err
	}
	if e.path == "." {
		if e.kind != directory {
			return entry{}, false, ErrTypeSwitch.Because("entry %q is the archive's root but is not a directory", shown(h.Name))
		}
		return entry{}, true, r.count(h.Name, 0)
	}
	if err := r.place(&e); err != nil {
		return entry{}, false, err
	}
	return e, false, r.count(h.Name, e.size)
}

func (r *rules) cleanPath(name string) (string, error) {
	if len(name) > r.limits.PathLen {
		return "", ErrLimit.Because("the path of entry %q has %d bytes; the limit is %d", shown(name), len(name), r.limits.PathLen)
	}
	if name == "" || strings.HasPrefix(name, "/") || strings.ContainsRune(name, 0) {
		return "", ErrEscape.Because("the path of entry %q is empty, absolute or contains a NUL byte", shown(name))
	}
	depth := 0
	for part := range strings.SplitSeq(name, "/") {
		switch {
		case part == "" || part == ".":
		case part == "..":
			return "", ErrEscape.Because("entry %q leaves the archive's folder with \"..\"", shown(name))
		case len(part) > maxName:
			return "", ErrLimit.Because("entry %q has a name of %d bytes; the limit is %d", shown(name), len(part), maxName)
		default:
			depth++
		}
	}
	if depth > r.limits.Depth {
		return "", ErrLimit.Because("entry %q is %d directories deep; the limit is %d", shown(name), depth, r.limits.Depth)
	}
	return path.Clean(name), nil
}

func (r *rules) classify(h *tar.Header, e *entry) error {
	for key := range h.PAXRecords {
		if strings.HasPrefix(key, "GNU.sparse.") {
			return ErrSpecial.Because("entry %q is a sparse file", shown(h.Name))
		}
	}
	switch h.Typeflag {
	case tar.TypeDir:
		e.kind, e.mode = directory, directoryMode(fs.FileMode(h.Mode))
	case tar.TypeReg:
		e.kind, e.size, e.mode, e.time = file, h.Size, fileMode(fs.FileMode(h.Mode)), h.ModTime
		if h.Size > r.limits.File {
			return ErrLimit.Because("entry %q has %d bytes; the limit is %d", shown(h.Name), h.Size, r.limits.File)
		}
	case tar.TypeSymlink:
		e.kind, e.target = symlink, h.Linkname
		if !Inside(e.path, h.Linkname) || len(h.Linkname) > r.limits.PathLen {
			return ErrLink.Because("link %q to %q may point outside the archive's root folder", shown(h.Name), shown(h.Linkname))
		}
	case tar.TypeLink:
		target, err := r.cleanPath(h.Linkname)
		if err != nil || r.seen[target] != file {
			return ErrLink.Because("hard link %q to %q: the target is not an earlier file of the archive", shown(h.Name), shown(h.Linkname))
		}
		e.kind, e.target, e.hard = file, target, true
	default:
		return ErrSpecial.Because("entry %q is of kind %q: neither file, directory nor link", shown(h.Name), h.Typeflag)
	}
	return nil
}

// Inside reports whether a symbolic link at the path "at", with the given target, stays inside the archive's tree. The target must be relative,
// and may have ".." only at its start.
func Inside(at, target string) bool {
	if target == "" || strings.HasPrefix(target, "/") || strings.ContainsRune(target, 0) {
		return false
	}
	room := strings.Count(at, "/") // the depth of the link's directory, which limits how many ".." its target may use
	descending := false
	for part := range strings.SplitSeq(target, "/") {
		switch part {
		case "", ".":
		case "..":
			room--
			if descending || room < 0 {
				return false
			}
		default:
			descending = true
		}
	}
	return true
}

// place records the path of an archive entry and its parent directories. It rejects a path that passes through a symlink or a file.
func (r *rules) place(e *entry) error {
	for i := range len(e.path) {
		if e.path[i] != '/' {
			continue
		}
		switch parent := e.path[:i]; r.seen[parent] {
		case directory:
		case symlink:
			return ErrEscape.Because("entry %q passes through the link %q", shown(e.path), shown(parent))
		case file:
			return ErrTypeSwitch.Because("entry %q has a parent, %q, that is a file and not a directory", shown(e.path), shown(parent))
		default:
			r.seen[parent] = directory
			if err := r.count(e.path, 0); err != nil {
				return err
			}
		}
	}
	was, again := r.seen[e.path]
	if again && was != e.kind {
		return ErrTypeSwitch.Because("entry %q appears both as a %s and as a %s", shown(e.path), was, e.kind)
	}
	if e.hard && e.target == e.path {
		return ErrLink.Because("hard link %q points to itself", shown(e.path))
	}
	r.seen[e.path], e.again = e.kind, again
	return nil
}

func (r *rules) count(name string, size int64) error {
	r.contents.Entries++
	r.contents.Bytes += size
	switch {
	case r.contents.Entries > r.limits.Entries:
		return ErrLimit.Because("the archive has more than %d entries; the limit was reached at entry %q", r.limits.Entries, shown(name))
	case r.contents.Bytes > r.limits.Bytes:
		return ErrLimit.Because("the archive has more than %d bytes; the limit was reached at entry %q", r.limits.Bytes, shown(name))
	}
	return nil
}

// shown shortens a name for a message.
func shown(name string) string {
	const most = 200
	if len(name) > most {
		return name[:most] + "…"
	}
	return name
}
