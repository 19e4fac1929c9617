// This file joins the journal to a base backup. Whatever has changed while restic ran is stored again, because the
// snapshot may have any state of it. A database is compared with the copy that the snapshot has.

package journal

import (
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// beginBase follows a scan, and precedes the copy.
func (r *recorder) beginBase() {
	for _, top := range r.tops {
		top.each(func(n *node) { n.touched, n.moved = r.dirty[n] || r.gone[n], n.file != nil && n.file.isAside })
	}
}

// endBase follows the copy, and a scan after it. A replay onto that base begins with these records.
func (r *recorder) endBase() error {
	copies := map[string]bool{}
	err := filepath.WalkDir(r.Copies, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			copies[strings.TrimPrefix(path, r.Copies+"/")] = true
		}
		return err
	})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, top := range r.tops {
		r.restate(top, top.name, false, copies)
	}
	r.hasBase = true
	r.updateStructure()
	return nil
}

// restate stores a node again if the snapshot may differ from the journal in it.
func (r *recorder) restate(n *node, path string, wasMoved bool, copies map[string]bool) {
	wasMoved = wasMoved || n.moved
	isUncertain := wasMoved || n.touched
	switch {
	case n.kind == unix.S_IFDIR:
		if isUncertain {
			names := append(slices.Sorted(maps.Keys(n.folder.children)), "")
			r.out.add(record{Op: opFolder, Path: name(path)}, nil)
			r.out.add(record{Op: opKeep, Path: name(path)}, []byte(strings.Join(names, "\x00")))
			n.folder.attributes = nil
			r.plan(n)
		}
		for entry, child := range n.folder.children {
			r.restate(child, path+"/"+entry, wasMoved, copies)
		}
	case n.kind == unix.S_IFLNK && isUncertain:
		n.stamp.changed = 0
		r.suspect(n)
	case n.kind == unix.S_IFREG && (isUncertain || copies[path]):
		r.soil(n, true)
		if wasMoved || !copies[path] || !r.agreeWithCopy(n.file, filepath.Join(r.Copies, path)) {
			r.reset(n.file)
		}
	}
}

// agreeWithCopy forgets the blocks in which a database's copy differs from the journal, so that the next scan stores
// them. The first base backup has no earlier one to agree with. It returns false if the two cannot be compared.
func (r *recorder) agreeWithCopy(f *file, path string) bool {
	copied, err := os.OpenFile(path, readFlags, 0)
	if err != nil {
		return false
	}
	defer copied.Close()
	block := min(pageSizeOf(copied), databaseBlock)
	if block == 0 || r.hasBase && (f.isWhole || f.block != block) {
		return false
	}
	var hashes []uint64
	var size int64
	for err == nil {
		var n int
		n, err = copied.ReadAt(r.buffer, size)
		for data := range slices.Chunk(r.buffer[:n], int(block)) {
			hashes = append(hashes, r.hash(data))
		}
		size += int64(n)
	}
	if !r.hasBase {
		f.hashes, f.block, f.known, f.isWhole = hashes, block, size, false
	}
	for i := range f.hashes {
		if i >= len(hashes) || f.hashes[i] != hashes[i] {
			f.hashes[i] = 0
		}
	}
	f.cursor, f.attributes, f.database = 0, nil, new(database)
	return errors.Is(err, io.EOF)
}
