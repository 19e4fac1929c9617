// Package restic keeps an environment's snapshots in a repository, by running the program restic, version 0.14 or later.
//
// A snapshot's host is the environment's name, and it has the folders /volumes/NAME and /data. A complete one has the tag
// forgeyard, and also the tag dump if a restore must load it. Any other has the tag forgeyard-partial. That is a stored
// format, which the manual's recipe for plain restic relies on.
//
// This file: what the keeper asks of a repository.
package restic

import (
	"context"
	"io"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Machine gives access to repositories. Package machine runs restic, and hosttest simulates a repository.
type Machine interface {
	// HasRestic reports whether the program is installed.
	HasRestic() bool
	Repository(Access) Repository
	// RemoveRestored deletes a folder that Repository.Restore has written, whichever users of a container own its files.
	RemoveRestored(ctx context.Context, dir string) error
}

// Access says which repository is meant, and for whose files.
type Access struct {
	Address   string
	Variables map[string]string // its credentials
	Of        string            // the environment whose snapshots are meant
	Folder    folder.Folder     // of the environment whose files are read or written
	Image     *process.Image    // decides, with Folder, who owns those files; it may be nil
	Log       io.Writer         // gets restic's output
}

// Repository is the snapshots of one environment. The errors of its methods name the cause in words for an operator.
type Repository interface {
	// Init creates the repository, unless one exists that the password opens.
	Init(ctx context.Context) error
	// Backup returns a snapshot only if that is complete, or if the contents are Partial.
	Backup(ctx context.Context, c Contents) (model.Snapshot, error)
	// List returns the complete snapshots, newest first.
	List(ctx context.Context) ([]model.Snapshot, error)
	// Retain deletes the complete snapshots that keep does not name, and returns the others, newest first.
	Retain(ctx context.Context, keep model.Keep) ([]model.Snapshot, error)
	// Check deletes the partial snapshots, frees unused space, and verifies the repository.
	Check(ctx context.Context) error
	// Restore writes a snapshot's folders into dir, which it creates, and syncs them. They belong to the environment's user.
	Restore(ctx context.Context, snapshot, dir string) error
}

// Contents is what a backup copies.
type Contents struct {
	Paths   []string // relative to the environment's folder, such as volumes/uploads
	Version string
	Dump    bool // a restore must load it
	Partial bool // the files may be changing, so the snapshot only makes the next one quicker
	Reread  bool // the files' times cannot be trusted
}
