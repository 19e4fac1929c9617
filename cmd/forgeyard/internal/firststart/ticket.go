// Package firststart handles the ticket file that `forgeyard init` leaves in a data directory. The ticket tells a new
// node how to become a cluster member. The daemon deletes it afterwards, so the first start needs no special flags.
package firststart

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// File is the name of the file in the data directory that holds the Ticket.
const File = "first-start.json"

// Ticket tells a node at its first start how to become a cluster member. Only one of its fields is set.
type Ticket struct {
	Found   *Founding  `json:"found,omitempty"`
	Join    *Joining   `json:"join,omitempty"`
	Restore *Restoring `json:"restore,omitempty"`
}

// Restoring lets a node without Raft state become the cluster's only voter during `forgeyard fleet restore`.
type Restoring struct {
	State  []byte         `json:"state"`  // an exported snapshot
	Above  fsm.Generation `json:"above"`  // The restored cluster's generation must be higher than this one.
	Detail string         `json:"detail"` // for the audit log
}

// Founding is a first-start ticket's permission to create the cluster. It is valid only while the database is at this generation
// and epoch. The new cluster raises the epoch when it starts its first role, so a copied ticket cannot create a second cluster.
type Founding struct {
	Generation fsm.Generation `json:"generation"`
	Epoch      fsm.Epoch      `json:"epoch"`
	Adopt      bool           `json:"adopt,omitempty"` // whether the cluster takes over the database of a standalone daemon
}

// Joining lets a node join the cluster, and ask to become a voter once it has caught up.
type Joining struct {
	Token membership.Token `json:"token"`
	Voter bool             `json:"voter"`
}

// Read reads the ticket in a data directory. It returns the zero Ticket if there is none.
func Read(dataDir string) (t Ticket, err error) {
	path := filepath.Join(dataDir, File)
	text, err := textfile.Read(path)
	if errors.Is(err, fs.ErrNotExist) {
		return t, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &t)
	}
	if err != nil {
		return Ticket{}, fmt.Errorf("%s cannot be read; copy it again from the folder that forgeyard init wrote: %w", path, err)
	}
	return t, nil
}

// Remove deletes the ticket, if there is one.
func Remove(dataDir string) error {
	if err := os.Remove(filepath.Join(dataDir, File)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
