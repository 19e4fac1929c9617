// This file defines the records of a journal, which are a stored format.

package journal

import (
	"bytes"
	"encoding/json"
	"net/url"
	"time"
)

// op says what a record does.
type op string

const (
	// opRound has the other records as its payload. A replay stops only between two rounds.
	opRound op = "round"
	// opWrite has bytes of the file with an id. They take effect with the next opFile of that id.
	opWrite op = "write"
	// opFile applies the writes to the file at a path, and sets its size and attributes.
	opFile op = "file"
	// opFolder creates a folder, and sets its attributes if it has any.
	opFolder op = "folder"
	// opLink creates a symbolic link, whose target is the payload.
	opLink op = "link"
	// opRemove deletes whatever is at a path. With an id it sets that aside, and the next opFile or opFolder with that
	// id moves it to its own path first.
	opRemove op = "remove"
	// opKeep deletes the entries of a folder that its payload does not name. Each name ends with a zero byte.
	opKeep op = "keep"
)

// record is a line of JSON, which is followed by Length bytes of payload.
type record struct {
	Op     op     `json:"op"`
	Path   name   `json:"path,omitempty"`
	ID     uint64 `json:"id,omitempty"`
	Offset int64  `json:"offset,omitempty"`
	Length int64  `json:"length,omitempty"`

	Size int64 `json:"size,omitempty"`
	// Whole is true if the file is created anew, so that it has only these writes and holes.
	Whole bool `json:"whole,omitempty"`
	// SQLite is true for a database, whose -wal, -shm and -journal must be deleted.
	SQLite     bool        `json:"sqlite,omitempty"`
	Attributes *attributes `json:"attributes,omitempty"`

	// A round has no change after Time. The rounds before it have all changes up to Since.
	Time  time.Time `json:"time,omitzero"`
	Since time.Time `json:"since,omitzero"`
	Note  string    `json:"note,omitempty"`
}

type attributes struct {
	Mode     uint32          `json:"mode"` // as for chmod
	UID      int             `json:"uid"`
	GID      int             `json:"gid"`
	Modified int64           `json:"modified,omitempty"` // in nanoseconds since 1970; a folder has none
	Extended map[name][]byte `json:"extended,omitempty"`
}

// name is escaped as in a URL, because a file's name need not be UTF-8.
type name string

func (n name) MarshalText() ([]byte, error) {
	return []byte((&url.URL{Path: string(n)}).EscapedPath()), nil
}

func (n *name) UnmarshalText(text []byte) error {
	plain, err := url.PathUnescape(string(text))
	*n = name(plain)
	return err
}

// records collects the content of a round.
type records struct{ bytes.Buffer }

func (out *records) add(r record, payload []byte) {
	r.Length = int64(len(payload))
	_ = json.NewEncoder(out).Encode(r) // Neither the encoding nor the buffer can fail.
	out.Write(payload)
}
