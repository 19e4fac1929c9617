// This file probes whether a disk can store a block.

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

// Run writes and syncs a new block, so it fails on a full disk as storing a Raft vote would.
func (p *DiskProbe) Run() error {
	f := p.file.Load()
	if f == nil || p.blocks >= blocksPerFile {
		return p.beginFile()
	}
	p.blocks++
	return appendBlock(f)
}

// beginFile switches the probe to a new file. It closes the old file last, because freeing its blocks first would hide a full disk.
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

// Close frees the file. It does not wait for a Run that hangs.
func (p *DiskProbe) Close() {
	if f := p.file.Swap(nil); f != nil {
		_ = f.Close() // The error is ignored, because the file's content does not matter.
	}
}
