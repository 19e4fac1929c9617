// This file keeps the index of the files, and records the changes of its structure: new folders and links, renames and
// deletions. It leaves the content of files to file_linux.go.

package journal

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
)

// node is a file, a link or a folder as the journal has it.
type node struct {
	parent *node  // nil for one of Job.Paths, and after a removal
	name   string // in its parent, or else one of Job.Paths
	stamp  stamp  // as it was last seen
	folder *folder
	file   *file // nil until a regular file changes
	kind   uint16
	// touched is true if it has changed since a base backup began, and moved if it has got its path since.
	touched, moved bool
}

type folder struct {
	children   map[string]*node
	root       *os.Root // only for one of Job.Paths
	watch      int      // 0 if it has none
	aside      uint64   // the id under which it has been set aside in this round
	attributes *attributes
}

func (n *node) path() string {
	if n.parent == nil {
		return n.name
	}
	return n.parent.path() + "/" + n.name
}

// top returns the one of Job.Paths that has the node, or nil if it has been removed.
func (n *node) top() *node {
	for ; n.parent != nil; n = n.parent {
	}
	if n.folder == nil || n.folder.root == nil {
		return nil
	}
	return n
}

func (n *node) isIn(other *node) bool { return n == other || n.parent != nil && n.parent.isIn(other) }

// each calls f for the node and for all below it, parents first.
func (n *node) each(f func(*node)) {
	if f(n); n.folder != nil {
		for _, child := range n.folder.children {
			child.each(f)
		}
	}
}

var errMoved = errors.New("it has been moved")

// open returns errMoved unless the node is still at its path.
func (n *node) open() (*os.File, status, error) {
	top := n.top()
	if top == nil {
		return nil, status{}, errMoved
	}
	f, err := top.folder.root.OpenFile("."+strings.TrimPrefix(n.path(), top.name), readFlags, 0)
	if errors.Is(err, fs.ErrPermission) {
		return nil, status{}, fs.ErrPermission
	} else if err != nil {
		return nil, status{}, errors.Join(errMoved, err)
	}
	s, err := stat(f, "")
	if err != nil || s.identity != n.stamp.identity || s.kind != n.kind {
		return nil, s, errors.Join(errMoved, err, f.Close())
	}
	return f, s, nil
}

// visit lists what must be examined in a folder.
type visit struct {
	events map[string]uint32 // by name
	all    bool              // every entry
	deep   bool              // and every folder below
}

// plan returns the next visit of a folder.
func (r *recorder) plan(dir *node) *visit {
	if r.visits[dir] == nil {
		r.visits[dir] = &visit{events: map[string]uint32{}}
	}
	return r.visits[dir]
}

func (r *recorder) planDeep(dir *node) {
	v := r.plan(dir)
	v.all, v.deep = true, true
}

// suspect plans another look at a node's path.
func (r *recorder) suspect(n *node) {
	if n.parent != nil {
		r.plan(n.parent).events[n.name] |= 0
	}
}

// updateStructure makes the visits, parents first. One that fails, because a parent has been renamed, is repeated.
func (r *recorder) updateStructure() {
	const patience = 3
	failures, postponed := map[*node]int{}, map[*node]*visit{}
	for len(r.visits) > 0 {
		depths := map[*node]int{}
		for dir := range r.visits {
			depths[dir] = strings.Count(dir.path(), "/")
		}
		byDepth := func(a, b *node) int { return depths[a] - depths[b] }
		for _, dir := range slices.SortedFunc(maps.Keys(depths), byDepth) {
			v := r.visits[dir]
			delete(r.visits, dir)
			switch err := r.visit(dir, v); {
			case err == nil, dir.top() == nil:
				delete(r.unreadable, dir)
			case r.gone[dir]: // If it turns up elsewhere, all of it is examined.
			case !errors.Is(err, errMoved) || dir.parent == nil:
				r.unreadable[dir] = cmp.Or(r.unreadable[dir], &trouble{since: r.began, cause: err})
			case failures[dir] < patience:
				failures[dir]++
				r.suspect(dir)
				r.visits[dir] = v
			default:
				postponed[dir] = v
			}
		}
	}
	r.visits = postponed
	for n := range r.gone {
		if !r.isNamedByManifest(n) {
			r.remove(n)
		}
	}
	for _, n := range r.removed {
		if n.parent == nil {
			n.each(r.forget)
		}
	}
	r.removed = nil
}

func (r *recorder) visit(dir *node, v *visit) error {
	if v.all {
		r.watch(dir)
	}
	f, s, err := dir.open()
	if err != nil {
		return err
	}
	defer f.Close()
	if s.stamp != dir.stamp {
		dir.stamp, dir.touched = s.stamp, true
	}
	if a := s.attributes(f); !reflect.DeepEqual(a, dir.folder.attributes) {
		dir.folder.attributes = a
		r.out.add(record{Op: opFolder, Path: name(dir.path()), Attributes: a}, nil)
	}
	if !v.all {
		for entry, events := range v.events {
			err = errors.Join(err, r.examine(dir, f, entry, events, false))
		}
		return err
	}
	entries, err := f.Readdirnames(0)
	if err != nil {
		return err
	}
	known := 0
	for _, entry := range entries {
		err = errors.Join(err, r.examine(dir, f, entry, v.events[entry], v.deep))
		if dir.folder.children[entry] != nil {
			known++
		}
	}
	if known < len(dir.folder.children) {
		slices.Sort(entries)
		for entry := range dir.folder.children {
			if _, isListed := slices.BinarySearch(entries, entry); !isListed {
				err = errors.Join(err, r.examine(dir, f, entry, v.events[entry], v.deep))
			}
		}
	}
	return err
}

// examine brings the index up to date with one entry of the open folder f.
func (r *recorder) examine(dir *node, f *os.File, entry string, events uint32, deep bool) error {
	s, err := stat(f, entry)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	// A new file may have the identity of a deleted one, if both were born in the same tick.
	n, wasMoved := dir.folder.children[entry], events&(unix.IN_CREATE|unix.IN_DELETE|unix.IN_MOVE) != 0
	dir.touched = dir.touched || wasMoved
	isKept := err == nil && (s.kind == unix.S_IFREG || s.kind == unix.S_IFDIR || s.kind == unix.S_IFLNK)
	if r.isSidecar(dir, f, entry) || !isKept {
		if n != nil {
			r.gone[n] = true
		}
		return nil
	}
	if n == nil || n.kind != s.kind || n.stamp.identity != s.identity {
		n, wasMoved = r.place(dir, entry, s), true
	}
	delete(r.gone, n)
	n.moved = n.moved || wasMoved // It may have been away meanwhile.
	switch isWritten := events&unix.IN_MODIFY != 0; {
	case s.kind == unix.S_IFDIR && (deep || wasMoved):
		r.planDeep(n)
	case s.kind == unix.S_IFDIR, s.stamp == n.stamp && !isWritten:
	case s.kind == unix.S_IFLNK:
		target := make([]byte, unix.PathMax)
		size, err := unix.Readlinkat(int(f.Fd()), entry, target)
		if err != nil { // An event follows.
			return nil
		}
		n.stamp, n.touched = s.stamp, true
		r.out.add(record{Op: opLink, Path: name(n.path()), Attributes: s.attributes(nil)}, target[:size])
	case r.isFirstScan:
		n.stamp = s.stamp
	default:
		r.soil(n, isWritten)
		r.hasSharedWrite = r.hasSharedWrite || s.isShared && isWritten
		n.stamp = s.stamp
	}
	return nil
}

// isSidecar reports whether an entry holds the changes of an SQLite database. It then marks that one as changed.
func (r *recorder) isSidecar(dir *node, f *os.File, entry string) bool {
	if !restic.HasSidecarName(entry) {
		return false
	}
	base := entry[:strings.LastIndexByte(entry, '-')]
	db, err := openEntry(f, base)
	if base == "" || err != nil {
		return false
	}
	defer db.Close()
	if s, err := stat(db, ""); err != nil || s.size > 0 && pageSizeOf(db) == 0 {
		return false
	}
	if n := dir.folder.children[base]; n != nil && n.kind == unix.S_IFREG && !r.isFirstScan {
		r.soil(n, true)
	}
	return true
}

// place returns the node for an entry that is new, or has been replaced. That may be a known one from another path.
func (r *recorder) place(dir *node, entry string, s status) *node {
	old, n := dir.folder.children[entry], r.origin(dir, s)
	replacesFile := old != nil && old.kind == unix.S_IFREG && s.kind == unix.S_IFREG
	switch {
	case n == nil && replacesFile: // It counts as a change, so the moments have the old version until it is stored.
		r.soil(old, true)
		old.file.interrupt()
		r.forgetIdentity(old)
		old.stamp, r.known[s.identity] = stamp{identity: s.identity}, old
		return old
	case n == nil:
		n = &node{kind: s.kind, stamp: stamp{identity: s.identity}}
		if r.known[s.identity] = n; s.kind == unix.S_IFDIR {
			n.folder = &folder{children: map[string]*node{}}
		} else if s.kind == unix.S_IFREG && !r.isFirstScan {
			r.soil(n, true)
			r.reset(n.file)
		}
	case n.kind == unix.S_IFREG:
		r.soil(n, false)
		r.setAside(n)
	case n.parent != nil:
		r.remove(n)
	}
	if replacesFile {
		r.detach(old)
	} else if old != nil { // This comes second, because the node may have been inside.
		r.remove(old)
	}
	n.parent, n.name, dir.folder.children[entry] = dir, entry, n
	if n.folder != nil {
		r.out.add(record{Op: opFolder, Path: name(n.path()), ID: n.folder.aside}, nil)
		n.folder.aside = 0
	}
	return n
}

// origin returns the known file or folder that has been renamed into a folder, or nil.
func (r *recorder) origin(dir *node, s status) *node {
	n := r.known[s.identity]
	if n == nil || n.kind != s.kind || s.kind == unix.S_IFLNK || dir.isIn(n) {
		return nil
	}
	if n.parent == nil && n.folder != nil && n.folder.aside != 0 {
		return n
	}
	if n.parent == nil || n.top() == nil || r.isNamedByManifest(n) {
		return nil
	}
	if f, _, err := n.open(); err == nil { // It has two names.
		_ = f.Close() // It was only read.
		return nil
	}
	return n
}

// remove takes a node out of the index and out of the moments. A folder may come back within this round.
func (r *recorder) remove(n *node) {
	if delete(r.gone, n); n.top() == nil {
		return
	}
	removal := record{Op: opRemove, Path: name(n.path())}
	if n.folder != nil {
		n.folder.aside = r.newID()
		removal.ID = n.folder.aside
	}
	r.out.add(removal, nil)
	r.detach(n)
}

// setAside takes a renamed file away from its old path. It gets its new one when its present content is stored.
func (r *recorder) setAside(n *node) {
	removal, f := record{Op: opRemove, Path: name(n.path())}, n.file
	if !f.isWhole && !f.isAside {
		removal.ID, f.isAside = f.id, true
	}
	f.dueAt = r.began
	r.out.add(removal, nil)
	r.detach(n)
}

func (r *recorder) detach(n *node) {
	delete(n.parent.folder.children, n.name)
	delete(r.gone, n)
	n.parent.touched = true
	n.parent, r.removed = nil, append(r.removed, n)
}

func (r *recorder) forget(n *node) {
	r.forgetIdentity(n)
	r.unwatch(n)
	delete(r.dirty, n)
	delete(r.gone, n)
	delete(r.unreadable, n)
}

func (r *recorder) forgetIdentity(n *node) {
	if r.known[n.stamp.identity] == n {
		delete(r.known, n.stamp.identity)
	}
}
