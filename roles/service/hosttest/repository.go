// This file implements the volumes and the backup repositories of a simulated host.

package hosttest

import (
	"context"
	"errors"
	"io"
	"iter"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restic/restictest"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/identity"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/journal"
	hostprocess "github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/sqlite"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Serves reports whether a client would reach a process of the environment through its public port.
func (h *Host) Serves(environment string) bool {
	return h.booted().system.server(environment) != nil && len(h.Running(environment)) > 0
}

// prepareVolumes creates a command's volume folders, and carries out the argument copy=FROM:TO if the program has it.
func prepareVolumes(c hostprocess.Command, p program) (err error) {
	if len(c.Service.Volumes) > 0 {
		err = os.MkdirAll(c.Folder.Data(), 0o700)
	}
	for name := range c.Service.Volumes {
		err = errors.Join(err, os.MkdirAll(c.Folder.Volumes(name), 0o700))
	}
	if from, to, copies := strings.Cut(p["copy"], ":"); copies && err == nil {
		// Empty the volume instead of deleting it. A real volume is a mount or a link, which a service cannot delete.
		old, _ := os.ReadDir(c.Folder.Volumes(to))
		for _, entry := range old {
			err = errors.Join(err, os.RemoveAll(c.Folder.Volumes(to, entry.Name())))
		}
		err = errors.Join(err, os.CopyFS(c.Folder.Volumes(to), os.DirFS(c.Folder.Volumes(from))))
		header := c.Folder.Volumes(to, ".header") // Add a header file, so that the fake dump is never empty, just as a real one never is.
		err = errors.Join(err, os.RemoveAll(header))
		if c.Name == model.BackupTask {
			err = errors.Join(err, os.WriteFile(header, []byte("dump"), 0o600), os.Chtimes(header, time.Time{}, time.Now()))
		}
	}
	return err
}

func (m *machine) ResticVersion() (restic.Version, error) { return restic.Version{0, 18, 0}, nil }

func (m *machine) ImageVariables(hostprocess.Image) map[string]string { return nil }

func (m *machine) RemoveRestored(_ context.Context, dir string) error { return os.RemoveAll(dir) }

func (m *machine) Repository(a restic.Access, f folder.Folder, _ *hostprocess.Image) (restic.Repository, error) {
	return restictest.Repository{Access: a, Source: string(f)}, nil
}

// WAL keeps the switches and the journal in the folder "log" of the repository, as if that were a bucket.
func (m *machine) WAL(address string, _ map[string]string, environment string) (pglog.Store, error) {
	return folderStore(filepath.Join(restictest.Folder(address), "log", environment)), nil
}

type folderStore string

func (dir folderStore) Put(_ context.Context, name string, content []byte) error {
	file := filepath.Join(string(dir), name)
	if _, err := os.Stat(filepath.Join(string(dir), "../../../hanging")); err == nil {
		return errors.New("the bucket is away")
	}
	return errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, content, 0o600))
}

func (dir folderStore) Get(_ context.Context, name string) ([]byte, error) {
	return os.ReadFile(filepath.Join(string(dir), name))
}

func (dir folderStore) List(_ context.Context, folder, after string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		entries, _ := os.ReadDir(filepath.Join(string(dir), folder)) // A missing folder is empty.
		for _, entry := range entries {
			if entry.Name() > after && !yield(entry.Name(), nil) {
				return
			}
		}
	}
}

func (dir folderStore) Delete(_ context.Context, names []string) (err error) {
	for _, name := range names {
		err = errors.Join(err, os.Remove(filepath.Join(string(dir), name)))
	}
	return err
}

// Marks keeps the marks in the folder "marks" of the repository, as if that were a bucket.
func (m *machine) Marks(address string, _ map[string]string, _ string) (identity.Marks, error) {
	return marks(filepath.Join(restictest.Folder(address), "marks")), nil
}

type marks string

func (dir marks) Put(_ context.Context, name string, content []byte) error {
	if err := os.Mkdir(string(dir), 0o700); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	return os.WriteFile(filepath.Join(string(dir), name), content, 0o600)
}

func (dir marks) Get(_ context.Context, name string) ([]byte, error) {
	content, err := os.ReadFile(filepath.Join(string(dir), name))
	if errors.Is(err, os.ErrNotExist) {
		return nil, identity.ErrNoMark
	}
	return content, err
}

func (m *machine) Memory() hostprocess.Memory { return hostprocess.Memory{Available: 4 << 30} }

func (m *machine) SQLite(
	ctx context.Context, _ folder.Folder, _ *hostprocess.Image, job sqlite.Job,
) (sqlite.Report, error) {
	job.Program, _ = exec.LookPath("sqlite3") // The job reports a missing program.
	return job.Run(ctx)
}

func (m *machine) Journal(
	_ context.Context, _ folder.Folder, _ *hostprocess.Image, job journal.Job, in io.Reader, out io.Writer,
) error {
	return job.Run(in, out)
}
