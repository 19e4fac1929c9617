// This file checks a bolt file's meta pages before bolt opens it. Bolt panics on a truncated file, and silently uses
// the older meta page when the newer one is damaged.

package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"math"
	"os"
)

// These constants describe a bolt meta page, which is a page header followed by the meta struct. The checksum comes
// last.
const (
	boltPageHeader   = 16
	boltMagic        = 0xED0CDAED
	boltMetaSize     = 64
	boltChecksumAt   = 56
	boltVersionAt    = 4
	boltPageSizeAt   = 8
	boltRootAt       = 16
	boltFreelistAt   = 32
	boltHighPageAt   = 40
	boltTxidAt       = 48
	boltVersion      = 2
	boltMaxPageSize  = 64 << 10
	boltNoFreelist   = math.MaxUint64
	boltMetaPageRead = boltPageHeader + boltMetaSize
)

// boltMeta is the content of a meta page.
type boltMeta struct {
	pageSize uint64
	root     uint64 // root page of the newest tree
	freelist uint64 // the page that holds the list of free pages
	pages    uint64 // the number of pages in use
	txid     uint64
}

// checkBoltFile checks a Bolt file, without modifying it, for damage that Bolt would panic on or silently ignore.
// Both meta pages must be intact, or Bolt could fall back to the older one and lose the last transaction. A power
// cut does not trigger this check, because each meta page is written separately and fits in one disk sector.
func checkBoltFile(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	first, err := readBoltMeta(f, 0)
	if err != nil {
		return fmt.Errorf("meta page 0: %w", err)
	}
	second, err := readBoltMeta(f, int64(first.pageSize))
	if err != nil {
		return fmt.Errorf("meta page 1: %w", err)
	}
	newest := first
	if second.txid > first.txid {
		newest = second
	}
	if second.pageSize != first.pageSize {
		return fmt.Errorf("the two meta pages have different page sizes, %d and %d bytes", first.pageSize, second.pageSize)
	}
	// Reject a file with a stored freelist, because Bolt would overwrite the listed pages without checking
	// them. Forgeyard never stores one (see OpenBolt), so that Bolt finds the free pages by walking its tree.
	if newest.freelist != boltNoFreelist {
		return errors.New("the bolt file has a stored list of free pages, but Forgeyard never writes such a list")
	}
	if need := newest.pages * newest.pageSize; uint64(info.Size()) < need {
		return fmt.Errorf("the file is truncated: it has %d bytes, but its pages need %d", info.Size(), need)
	}
	walk := boltWalk{file: f, pageSize: newest.pageSize, pages: newest.pages, seen: map[uint64]bool{}}
	return walk.tree(newest.root, nil, nil, 0)
}

// readBoltMeta reads the meta page at the given offset.
func readBoltMeta(r io.ReaderAt, at int64) (m boltMeta, err error) {
	var page [boltMetaPageRead]byte
	if _, err := r.ReadAt(page[:], at); err != nil {
		return m, err
	}
	meta := page[boltPageHeader:]
	sum := fnv.New64a()
	sum.Write(meta[:boltChecksumAt])
	m = boltMeta{
		pageSize: uint64(binary.NativeEndian.Uint32(meta[boltPageSizeAt:])),
		root:     binary.NativeEndian.Uint64(meta[boltRootAt:]),
		freelist: binary.NativeEndian.Uint64(meta[boltFreelistAt:]),
		pages:    binary.NativeEndian.Uint64(meta[boltHighPageAt:]),
		txid:     binary.NativeEndian.Uint64(meta[boltTxidAt:]),
	}
	switch {
	case binary.NativeEndian.Uint32(meta) != boltMagic || binary.NativeEndian.Uint32(meta[boltVersionAt:]) != boltVersion:
		return m, errors.New("not a bolt file")
	case binary.NativeEndian.Uint64(meta[boltChecksumAt:]) != sum.Sum64():
		return m, errors.New("checksum mismatch")
	// Check these header fields separately, because the checksum does not cover them.
	case binary.NativeEndian.Uint16(page[8:]) != boltMetaPage || binary.NativeEndian.Uint64(page[:]) != m.txid%2:
		return m, errors.New("the page header has the wrong page type or number")
	case m.pageSize < 512 || m.pageSize > boltMaxPageSize || m.pageSize&(m.pageSize-1) != 0 || m.pages > 1<<40:
		return m, errors.New("invalid page size or page count")
	}
	return m, nil
}
