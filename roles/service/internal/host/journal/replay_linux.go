// This file applies rounds to the files of a base backup.

package journal

import (
	"bufio"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
)

// spoolMemory is how many bytes of writes wait in memory before the others go to the disk.
const spoolMemory = 32 << 20

type player struct {
	root *os.Root
	// work is the folder that has what was set aside, and the spool.
	work  string
	aside map[uint64]bool

	writes          map[uint64][]write // those that have not taken effect, by their file's id
	spool           *os.File
	spooled, buffer int64
}

// write has either its data, or a place in the spool.
type write struct {
	offset, length, spooled int64
	data                    []byte
}

func replay(dir string, until Replay, input io.Reader) (result Replayed, err error) {
	p := player{work: "journal-" + rand.Text(), aside: map[uint64]bool{}, writes: map[uint64][]write{}}
	if p.root, err = os.OpenRoot(dir); err != nil {
		return result, err
	}
	defer p.root.Close()
	if err = p.root.Mkdir(p.work, 0o700); err == nil {
		p.spool, err = p.root.Create(p.work + "/spool")
	}
	if err != nil {
		return result, err
	}
	defer func() { err = errors.Join(err, p.spool.Close(), p.removeAll(p.work)) }()
	in := bufio.NewReaderSize(input, chunkSize)
	for result.End = until.From; result.End < until.Until; {
		round, size, err := readRecord(in)
		end := result.End + uint64(size)
		if errors.Is(err, io.EOF) { // A piece may end anywhere.
			break
		} else if err != nil || round.Op != opRound {
			return result, errors.Join(errors.New("the journal has no round where one must begin"), err)
		}
		if end > until.Until || end > until.After && round.Time.After(until.Time) {
			if until.After < until.Until && until.Time.Sub(round.Since) > pglog.MaxLoss {
				result.LacksFrom = round.Since
			}
			break
		}
		if err := p.playRound(in, round.Length); err != nil {
			return result, err
		}
		if result.End = end; round.Note != "" {
			result.Notes = append(result.Notes, round.Note)
		}
	}
	_, err = io.Copy(io.Discard, in)
	return result, err
}

// readRecord reads a record without its payload, and returns the size of both.
func readRecord(in *bufio.Reader) (r record, size int64, err error) {
	line, err := in.ReadBytes('\n')
	if err == nil {
		err = json.Unmarshal(line, &r)
	}
	if err == nil && (r.Length < 0 || r.Offset < 0) {
		err = errors.New("a record has a negative number")
	}
	return r, int64(len(line)) + r.Length, err
}

func (p *player) playRound(in *bufio.Reader, left int64) error {
	for left > 0 {
		r, size, err := readRecord(in)
		if left -= size; err != nil || left < 0 {
			return errors.Join(errors.New("a record of the journal cannot be read"), err)
		}
		if err := p.play(r, io.LimitReader(in, r.Length)); err != nil {
			return fmt.Errorf("the journal's record %s %q cannot be applied: %w", r.Op, r.Path, err)
		}
	}
	return nil
}

func (p *player) play(r record, payload io.Reader) error {
	if r.Op == opWrite {
		return p.hold(r, payload)
	}
	data, err := io.ReadAll(payload)
	at := string(r.Path)
	if err != nil || !strings.Contains(at, "/") && r.Op != opFolder && r.Op != opKeep {
		return errors.Join(fs.ErrInvalid, err)
	}
	defer p.permit(path.Dir(at))()
	if r.Op != opRemove && p.aside[r.ID] {
		delete(p.aside, r.ID)
		if err := errors.Join(p.removeAll(at), p.move(p.asidePath(r.ID), at)); err != nil {
			return err
		}
	}
	info, absent := p.root.Lstat(at)
	switch {
	case r.Op == opRemove && r.ID != 0 && absent == nil:
		p.aside[r.ID] = true
		return p.move(at, p.asidePath(r.ID))
	case r.Op == opRemove:
		return p.removeAll(at)
	case r.Op == opKeep:
		return p.keep(at, strings.Split(string(data), "\x00"))
	case r.Op == opFolder:
		return p.makeFolder(r, absent == nil && info.IsDir())
	case r.Op == opLink && r.Attributes != nil:
		err := errors.Join(p.removeAll(at), p.root.Symlink(string(data), at))
		if err == nil && os.Geteuid() == 0 {
			err = ignoreUnmapped(p.root.Lchown(at, r.Attributes.UID, r.Attributes.GID))
		}
		return err
	case r.Op != opFile || r.Attributes == nil:
		return errors.ErrUnsupported
	case !r.Whole && (absent != nil || !info.Mode().IsRegular()):
		return errors.New("the base backup lacks that file")
	}
	return p.makeFile(r)
}

func (p *player) asidePath(id uint64) string { return p.work + "/" + strconv.FormatUint(id, 10) }

// hold keeps a write until it takes effect.
func (p *player) hold(r record, payload io.Reader) (err error) {
	w := write{offset: r.Offset, length: r.Length, spooled: p.spooled}
	if p.buffer+w.length <= spoolMemory {
		w.data, p.buffer = make([]byte, w.length), p.buffer+w.length
		_, err = io.ReadFull(payload, w.data)
	} else {
		p.spooled += w.length
		_, err = io.CopyN(io.NewOffsetWriter(p.spool, w.spooled), payload, w.length)
	}
	p.writes[r.ID] = append(p.writes[r.ID], w)
	return err
}

func (p *player) makeFolder(r record, exists bool) error {
	at := string(r.Path)
	if !exists {
		if err := errors.Join(p.removeAll(at), p.root.MkdirAll(at, 0o700)); err != nil {
			return err
		}
	}
	if r.Attributes == nil {
		return nil
	}
	p.permit(at) // The attributes set the mode anew.
	f, err := p.root.Open(at)
	if err != nil {
		return err
	}
	return errors.Join(r.Attributes.apply(f), f.Close())
}

func (p *player) makeFile(r record) (err error) {
	at := string(r.Path)
	if r.Whole {
		err = p.removeAll(at)
	}
	for _, suffix := range restic.Sidecars() {
		if r.SQLite {
			err = errors.Join(err, p.removeAll(at+suffix))
		}
	}
	if err != nil {
		return err
	}
	f, err := p.openAlone(at)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	for _, w := range p.writes[r.ID] {
		if w.data != nil {
			_, err = f.WriteAt(w.data, w.offset)
		} else {
			_, err = io.Copy(io.NewOffsetWriter(f, w.offset), io.NewSectionReader(p.spool, w.spooled, w.length))
		}
		if p.buffer -= int64(len(w.data)); err != nil {
			return err
		}
	}
	if delete(p.writes, r.ID); len(p.writes) == 0 && p.spooled > 0 {
		p.spooled, err = 0, p.spool.Truncate(0)
	}
	modified := time.Unix(0, r.Attributes.Modified)
	return errors.Join(err, f.Truncate(r.Size), r.Attributes.apply(f), p.root.Chtimes(at, modified, modified))
}

// openAlone opens a file for writing. If it has other names, it gets a copy of its own, because the journal has each
// name as a file.
func (p *player) openAlone(at string) (*os.File, error) {
	defer p.permit(at)()
	shared, err := p.root.OpenFile(at, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if s, err := stat(shared, ""); err != nil || !s.isShared {
		return shared, nil
	}
	defer shared.Close()
	if err := p.root.Remove(at); err != nil {
		return nil, err
	}
	f, err := p.root.OpenFile(at, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err == nil {
		_, err = io.Copy(f, shared)
	}
	return f, err
}

func (p *player) keep(at string, names []string) error {
	defer p.permit(at)()
	dir, err := p.root.Open(at)
	if err != nil {
		return err
	}
	defer dir.Close()
	entries, err := dir.Readdirnames(0)
	slices.Sort(names)
	for _, entry := range entries {
		if _, isKept := slices.BinarySearch(names, entry); !isKept {
			err = errors.Join(err, p.removeAll(at+"/"+entry))
		}
	}
	return err
}

func (p *player) move(from, to string) error {
	info, err := p.root.Lstat(from)
	if err != nil {
		return err
	}
	p.permit(from)
	if err := p.root.Rename(from, to); err != nil || !isForbidden(info) {
		return err
	}
	return p.root.Chmod(to, info.Mode())
}

func (p *player) removeAll(at string) error {
	err := p.root.RemoveAll(at)
	if errors.Is(err, fs.ErrPermission) {
		err = errors.Join(p.keep(at, nil), p.root.Remove(at))
	}
	if errors.Is(err, unix.ENOTDIR) {
		return nil
	}
	return err
}

// isForbidden reports whether the mode of a file or a folder keeps this process from changing it.
func isForbidden(info fs.FileInfo) bool { return os.Geteuid() != 0 && info.Mode()&0o600 != 0o600 }

// permit lets a process other than root change a read-only file or folder, until it calls the result.
func (p *player) permit(at string) (revoke func()) {
	if os.Geteuid() != 0 {
		if info, err := p.root.Lstat(at); err == nil && isForbidden(info) &&
			p.root.Chmod(at, info.Mode()|0o700) == nil {
			return func() { _ = p.root.Chmod(at, info.Mode()) } // It may be gone by then.
		}
	}
	return func() {}
}
