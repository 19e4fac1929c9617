// Package gitindex completes the index of a build's .git, as a checkout would, on an agent that has no git.
//
// The daemon writes an index without sizes and times. Until it has them, git diff-index lists every file as changed.
package gitindex

import (
	"bytes"
	"crypto/sha1"
	"encoding/binary"
	"fmt"
	"io"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// The layout of version 2, as gitformat-index(5) describes it. Offsets are those within an entry.
const (
	indexFile  = ".git/index"
	signature  = "DIRC\x00\x00\x00\x02"
	headerSize = 12
	modeAt     = 24
	idAt       = 40
	nameAt     = 62
)

// Refresh adds the missing file times to the Git index in dir, for each file whose content matches its
// entry. It does nothing if dir has no index, or if the index format has an unsupported version.
func Refresh(dir string) error {
	if _, err := os.Lstat(dir + "/" + indexFile); err != nil {
		return nil
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	index, err := root.ReadFile(indexFile)
	if err != nil || len(index) < headerSize+sha1.Size || !bytes.HasPrefix(index, []byte(signature)) {
		return err
	}
	body := index[:len(index)-sha1.Size]
	before := sha1.Sum(body)
	if !bytes.Equal(before[:], index[len(body):]) {
		return nil
	}
	rest := body[headerSize:]
	for range binary.BigEndian.Uint32(body[len(signature):]) {
		length := bytes.IndexByte(rest[min(nameAt, len(rest)):], 0)
		size := (nameAt + length + 8) &^ 7
		if length < 0 || size > len(rest) {
			return fmt.Errorf("%s is truncated in the middle of an entry", indexFile)
		}
		if bytes.Count(rest[:modeAt], []byte{0}) == modeAt {
			fill(root, string(rest[nameAt:nameAt+length]), rest[:nameAt])
		}
		rest = rest[size:]
	}
	if after := sha1.Sum(body); after != before {
		return root.WriteFile(indexFile, append(body, after[:]...), 0o644)
	}
	return nil
}

// fill completes one index entry. It skips a file that is missing or modified, so that git reports it.
func fill(root *os.Root, name string, entry []byte) {
	info, err := root.Lstat(name)
	if err != nil || info.IsDir() {
		return
	}
	var st unix.Stat_t // Use unix.Stat_t, because it has the same fields on every system.
	if id, err := blobID(root, name, info); err != nil || !bytes.Equal(id, entry[idAt:idAt+sha1.Size]) || unix.Lstat(root.Name()+"/"+name, &st) != nil {
		return
	}
	mode := binary.BigEndian.Uint32(entry[modeAt:])
	for i, field := range []uint32{
		uint32(st.Ctim.Sec), uint32(st.Ctim.Nsec), uint32(st.Mtim.Sec), uint32(st.Mtim.Nsec), uint32(st.Dev),
		uint32(st.Ino), mode, st.Uid, st.Gid, uint32(st.Size),
	} {
		binary.BigEndian.PutUint32(entry[4*i:], field)
	}
}

func blobID(root *os.Root, name string, info fs.FileInfo) ([]byte, error) {
	h := sha1.New()
	fmt.Fprintf(h, "blob %d\x00", info.Size())
	if info.Mode()&fs.ModeSymlink != 0 {
		target, err := root.Readlink(name)
		fmt.Fprint(h, target)
		return h.Sum(nil), err
	}
	f, err := root.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	_, err = io.Copy(h, f)
	return h.Sum(nil), err
}
