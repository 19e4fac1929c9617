// This file checks that a disk is writable, by writing one block to it.

package doctor

import (
	"errors"
	"os"
	"sync/atomic"
)

// blocksPerFile is how many probes write to one file before it is replaced. Creating a file costs as much CPU time as the write, so each is reused.
const blocksPerFile = 30

// DiskProbe checks that a disk accepts writes. It uses an unlinked file, so a killed process leaves nothing behind. Only one goroutine may call Run.
type DiskProbe struct {
	Dir string

	file   atomic.Pointer[os.File]
	blocks int
}

// Run appends a block to the probe file and syncs it. Because the block is newly allocated, Run fails
// on a full disk, just as storing a Raft vote would.
func (p *DiskProbe) Run() error {
	f := p.file.Load()
	if f == nil || p.blocks >= blocksPerFile {
		return p.beginFile()
	}
	p.blocks++
	return appendBlock(f)
}

// beginFile creates a new file for the disk probe to write to. It writes to the new file before
// closing the old one, because the space that closing frees could hide a full disk.
func (p *DiskProbe) beginFile() error {
	f, err := os.CreateTemp(p.Dir, ".doctor-*")
	if err != nil {
		return err
	}
	if err = os.Remove(f.Name()); err == nil {
		err = appendBlock(f)
	}
	if err != nil {
		return errors.Join(err, f.Close())
	}
	p.Close()
	p.file.Store(f)
	p.blocks = 1
	return nil
}

func appendBlock(f *os.File) error {
	if _, err := f.Write(make([]byte, 4096)); err != nil {
		return err
	}
	return f.Sync()
}

// Close closes the probe's file. It returns even if a call of Run is blocked on the disk.
func (p *DiskProbe) Close() {
	if f := p.file.Swap(nil); f != nil {
		_ = f.Close() // The error is ignored, because the file's content does not matter.
	}
}
