// The volumes and the backup repositories of a simulated host. A repository is a real folder that all hosts share: the one
// that follows "rest:" in its address. Each of its operations takes two seconds of virtual time.

package hosttest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	hostprocess "github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/restic"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// Serves reports whether a client would reach a process of the environment through its public port.
func (h *Host) Serves(environment string) bool {
	return h.booted().handler(environment) != nil && len(h.Running(environment)) > 0
}

// prepareVolumes creates a command's folders, and obeys the word copy.
func prepareVolumes(c hostprocess.Command, p program) (err error) {
	if len(c.Service.Volumes) > 0 {
		err = os.MkdirAll(c.Folder.Data(), 0o700)
	}
	for name := range c.Service.Volumes {
		err = errors.Join(err, os.MkdirAll(c.Folder.Volumes(name), 0o700))
	}
	if from, to, copies := strings.Cut(p["copy"], ":"); copies && err == nil {
		err = errors.Join(os.RemoveAll(c.Folder.Volumes(to)), os.CopyFS(c.Folder.Volumes(to), os.DirFS(c.Folder.Volumes(from))))
	}
	return err
}

func (m *machine) HasRestic() bool { return true }

func (m *machine) RemoveRestored(_ context.Context, dir string) error { return os.RemoveAll(dir) }

func (m *machine) Repository(a restic.Access) restic.Repository {
	return repository{Access: a, dir: strings.TrimPrefix(a.Address, "rest:")}
}

type repository struct {
	restic.Access
	dir string
}

func (r repository) open(ctx context.Context) error {
	if err := backoff.Sleep(ctx, 2*time.Second); err != nil {
		return err
	}
	password, err := os.ReadFile(filepath.Join(r.dir, "password"))
	if err != nil {
		return fmt.Errorf("there is no repository at %s", r.Address)
	} else if string(password) != r.Variables["RESTIC_PASSWORD"] {
		return errors.New("RESTIC_PASSWORD does not open the repository")
	}
	return nil
}

func (r repository) Init(context.Context) error {
	return os.WriteFile(filepath.Join(r.dir, "password"), []byte(r.Variables["RESTIC_PASSWORD"]), 0o600)
}

func (r repository) Backup(ctx context.Context, c restic.Contents) (model.Snapshot, error) {
	s := model.Snapshot{ID: fmt.Sprintf("%08x", uint32(time.Now().UnixMilli())), Time: time.Now().UTC(), Dump: c.Dump, Version: c.Version, Bytes: 1}
	var err error
	for _, path := range c.Paths { // before the time passes, so that a write during the backup is missing from it
		err = errors.Join(err, os.CopyFS(filepath.Join(r.dir, r.Of, s.ID, path), os.DirFS(filepath.Join(string(r.Folder), path))))
	}
	if err = errors.Join(err, r.open(ctx)); err != nil || c.Partial {
		return s, err
	}
	text, _ := json.Marshal(s) // strings and numbers
	return s, os.WriteFile(filepath.Join(r.dir, r.Of, s.ID+".json"), text, 0o600)
}

func (r repository) List(ctx context.Context) (list []model.Snapshot, err error) {
	err = r.open(ctx)
	files, _ := filepath.Glob(filepath.Join(r.dir, r.Of, "*.json")) // the pattern is well-formed
	for _, file := range files {
		var s model.Snapshot
		text, unread := os.ReadFile(file)
		err = errors.Join(err, unread, json.Unmarshal(text, &s))
		list = append(list, s)
	}
	slices.SortFunc(list, func(a, b model.Snapshot) int { return b.Time.Compare(a.Time) })
	return list, err
}

func (r repository) Retain(ctx context.Context, _ model.Keep) ([]model.Snapshot, error) {
	return r.List(ctx)
}

func (r repository) Check(ctx context.Context) error { return r.open(ctx) }

func (r repository) Restore(ctx context.Context, snapshot, dir string) error {
	return errors.Join(os.CopyFS(dir, os.DirFS(filepath.Join(r.dir, r.Of, snapshot))), r.open(ctx))
}
