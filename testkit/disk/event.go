// This file defines the record of a process's file operations.

package disk

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// Op is a kind of file operation.
type Op uint8

// The operations that are recorded.
const (
	Write Op = iota + 1
	Truncate
	Sync // a sync of a file or a directory
	Create
	Mkdir
	Rename
	Remove
)

func (o Op) String() string {
	return [...]string{"?", "write", "truncate", "sync", "create", "mkdir", "rename", "remove"}[o]
}

// Event is one operation, carried out or refused. Paths are relative to the supervised directory.
type Event struct {
	Op   Op
	Path string
	To   string // the new path, for Rename
	At   int64  // the offset for Write, or the size for Truncate
	Data []byte // set only for Write

	Errno unix.Errno // the error, if the operation was refused
}

func (e Event) String() string {
	if e.Errno != 0 {
		return fmt.Sprintf("%s %s: %v", e.Op, e.Path, e.Errno)
	}
	switch e.Op {
	case Write:
		return fmt.Sprintf("write %s %d+%d", e.Path, e.At, len(e.Data))
	case Truncate:
		return fmt.Sprintf("truncate %s to %d", e.Path, e.At)
	case Rename:
		return fmt.Sprintf("rename %s to %s", e.Path, e.To)
	}
	return e.Op.String() + " " + e.Path
}
