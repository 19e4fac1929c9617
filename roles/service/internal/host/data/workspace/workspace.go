// Package workspace gives the packages of host/data what they share: an environment's folder, its machine and its
// daemon, the commands that run on its volumes, and the disk space that they must leave. It holds no state.
//
// This file defines those dependencies.
package workspace

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path"
	"path/filepath"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/identity"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/journal"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/secrets"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/sqlite"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// SurveyEvery is how often the host checks whether a volume has files, and whether an operator has deleted volumes.
const SurveyEvery = time.Minute

// Workspace holds the dependencies of one environment's data.
type Workspace struct {
	Folder  folder.Folder
	Loop    *eventloop.Loop
	Machine Machine
	Daemon  Daemon
	Runner  Runner
	Files   secrets.Files
	Secrets process.Secrets
	Output  *output.Log
	Logger  *slog.Logger
	Save    func() error // durably writes state.json, where home.Host.Stop is stored
}

// Machine gives access to backup repositories. Package machine implements it with restic, and package hosttest with a simulation.
type Machine interface {
	// Repository returns a restic client for backing up and restoring the files in f. It has the same file permissions as the
	// environment's service. Restored folders are synced to disk, and belong to the environment's user. The parameter image may be nil.
	Repository(a restic.Access, f folder.Folder, image *process.Image) (restic.Repository, error)
	// Marks opens an environment's marks in the repository at an address, with restic's variables. It returns
	// identity.ErrNoMark for a kind of repository that holds none.
	Marks(address string, variables map[string]string, environment string) (identity.Marks, error)
	// WAL opens the store of an environment's WAL and switches beside the repository at an address, with restic's
	// variables. It returns nil for a kind of repository that has none.
	WAL(address string, variables map[string]string, environment string) (pglog.Store, error)
	// ImageVariables returns the ENV of an image that has been loaded.
	ImageVariables(process.Image) map[string]string
	// RemoveRestored deletes a folder that a restore has written, even if its files belong to a container's users.
	RemoveRestored(ctx context.Context, dir string) error
	DiskFree(dir string) (int64, error)
	Memory() process.Memory
	// SQLite runs a job on the files in f, with the same permissions as restic. It sets job.Program.
	SQLite(ctx context.Context, f folder.Folder, image *process.Image, job sqlite.Job) (sqlite.Report, error)
	// Journal runs a job on the given streams, with the same permissions as restic. Replayed files are synced to disk.
	Journal(
		ctx context.Context, f folder.Folder, image *process.Image, job journal.Job, in io.Reader, out io.Writer,
	) error
}

// Daemon fetches the backup repository's settings from a daemon. A host needs them to restore an environment's data, or to move it between hosts.
type Daemon interface {
	Repository(ctx context.Context, environment, rollout string) (wire.Repository, error)
	Log(ctx context.Context, environment string) (wire.Repository, error)
	Migrations(ctx context.Context, environment, rollout string, at time.Time) (wire.Migrations, error)
	Replay(ctx context.Context, environment string, ask wire.Replay) (io.ReadWriteCloser, error)
}

// Runner runs a service's dump commands, and reports whether any of its processes was killed. See process.Runner.
type Runner interface {
	Run(ctx context.Context, rev model.Revision, c process.Command, last *output.Tail) error
	KilledSince(t time.Time) string
}

// Warn writes a warning into the log of a task.
func Warn(log io.Writer, format string, args ...any) {
	_, _ = fmt.Fprintf(log, model.LogWarning+format+"\n", args...)
}

// VolumePaths returns the folders of volumes, relative to the environment's folder.
func VolumePaths(names []string) (paths []string) {
	for _, name := range names {
		paths = append(paths, path.Join(folder.VolumesName, name))
	}
	return paths
}

// AllPaths returns the paths of the data folder and of every volume on disk. That includes volumes
// that the live revision does not use, because a rollback may need them.
func AllPaths(f folder.Folder) []string {
	return append(VolumePaths(volumes.Names(f)), folder.DataName)
}

// PresentPaths returns those of AllPaths that exist. A download or a folder that was set aside may lack some.
func PresentPaths(f folder.Folder) []string {
	return slices.DeleteFunc(AllPaths(f), func(path string) bool {
		_, err := os.Lstat(filepath.Join(string(f), path))
		return err != nil
	})
}
